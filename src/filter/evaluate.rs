//! Compiles a parsed expression into a type-checked program, and evaluates it on borrowed values.

use super::coerce::{parse_bool, parse_int, parse_uint};
use super::parse::{Op, Size, Syntax};
use super::value::{FieldKind, Table, Value};
use super::{ExpressionError, go_regex};
use regex::Regex;
use std::net::IpAddr;

/// A type-checked expression.
pub struct Program {
    root: Node,
    size: Size,
}

enum Node {
    /// Logical OR.
    Any(Vec<Node>),
    /// Logical AND.
    All(Vec<Node>),
    /// Logical NOT.
    Not(Box<Node>),
    /// One comparison.
    Match(Comparison),
}

/// A field path and the test to apply to it.
struct Comparison {
    steps: Vec<Step>,
    test: Test,
    negated: bool,
    /// The result when a map on the path lacks the key.
    result_if_missing: bool,
}

enum Step {
    Field(usize),
    Key(String),
}

enum Test {
    SameStr(String),
    SameBool(bool),
    SameInt(i64),
    SameUint(u64),
    /// Substring, element or key.
    Has(String),
    HasByte(u8),
    Empty,
    Regex(Regex),
}

/// Resolves selectors, checks operators and converts literals.
pub fn compile(syntax: &Syntax, table: &'static dyn Table) -> Result<Program, ExpressionError> {
    Ok(Program { root: node(syntax, table)?, size: syntax.size() })
}

fn node(syntax: &Syntax, table: &'static dyn Table) -> Result<Node, ExpressionError> {
    let all = |terms: &[Syntax]| terms.iter().map(|term| node(term, table)).collect::<Result<Vec<_>, _>>();
    Ok(match syntax {
        Syntax::Any(terms) => Node::Any(all(terms)?),
        Syntax::All(terms) => Node::All(all(terms)?),
        Syntax::Not(inner) => Node::Not(Box::new(node(inner, table)?)),
        Syntax::Match(path, op, literal) => Node::Match(comparison(path, *op, literal, table)?),
    })
}

fn comparison(
    path: &[String],
    op: Op,
    literal: &str,
    table: &'static dyn Table,
) -> Result<Comparison, ExpressionError> {
    let (steps, kind) = resolve(path, table)?;
    let selector = || path.join(".");
    let coerced = |source| ExpressionError::Coerce { selector: selector(), source };
    let text = || literal.to_owned();
    let test = match (op, kind) {
        (Op::Equal | Op::NotEqual, FieldKind::Str) => Test::SameStr(text()),
        (Op::Equal | Op::NotEqual, FieldKind::Bool) => Test::SameBool(parse_bool(literal).map_err(coerced)?),
        (Op::Equal | Op::NotEqual, FieldKind::Int) => Test::SameInt(parse_int(literal).map_err(coerced)?),
        (Op::Equal | Op::NotEqual, FieldKind::Uint(bits)) => {
            Test::SameUint(parse_uint(literal, bits).map_err(coerced)?)
        }
        (Op::In | Op::NotIn, FieldKind::Str | FieldKind::Strs | FieldKind::Map(_)) => Test::Has(text()),
        (Op::In | Op::NotIn, FieldKind::Bytes) => Test::HasByte(parse_uint(literal, 8).map_err(coerced)? as u8),
        (
            Op::IsEmpty | Op::IsNotEmpty,
            FieldKind::Strs | FieldKind::Bytes | FieldKind::Map(_) | FieldKind::Objects(_),
        ) => Test::Empty,
        (Op::Matches | Op::NotMatches, FieldKind::Str) => Test::Regex(
            go_regex::compile(literal).map_err(|source| ExpressionError::Regex { pattern: text(), source })?,
        ),
        _ => return Err(ExpressionError::InvalidOperator { operator: op.name(), selector: selector() }),
    };
    Ok(Comparison {
        steps,
        test,
        negated: matches!(op, Op::NotEqual | Op::NotIn | Op::IsNotEmpty | Op::NotMatches),
        result_if_missing: !matches!(op, Op::Equal | Op::In | Op::IsNotEmpty),
    })
}

fn resolve(path: &[String], table: &'static dyn Table) -> Result<(Vec<Step>, FieldKind), ExpressionError> {
    let mut kind = FieldKind::Object(table);
    let mut steps = Vec::with_capacity(path.len());
    for (index, part) in path.iter().enumerate() {
        let invalid = || ExpressionError::UnknownSelector(path[..=index].join("."));
        match kind {
            FieldKind::Object(table) | FieldKind::Objects(table) => {
                let (field, next) = table.find(part).ok_or_else(invalid)?;
                steps.push(Step::Field(field));
                kind = next;
            }
            FieldKind::Map(value) => {
                steps.push(Step::Key(part.clone()));
                kind = *value;
            }
            _ => return Err(invalid()),
        }
    }
    Ok((steps, kind))
}

impl Program {
    /// Returns the expression's complexity.
    pub fn size(&self) -> Size {
        self.size
    }

    /// Evaluates the expression, with short-circuiting.
    pub fn run(&self, row: Value<'_>) -> bool {
        self.root.run(row, true)
    }

    /// Like [`Program::run`], but `matches` is false for a map key that is absent.
    pub fn run_strict(&self, row: Value<'_>) -> bool {
        self.root.run(row, false)
    }
}

impl Node {
    fn run(&self, row: Value<'_>, absent_matches: bool) -> bool {
        match self {
            Node::Any(terms) => terms.iter().any(|term| term.run(row, absent_matches)),
            Node::All(terms) => terms.iter().all(|term| term.run(row, absent_matches)),
            Node::Not(inner) => !inner.run(row, absent_matches),
            Node::Match(comparison) => comparison.run(&comparison.steps, row, absent_matches),
        }
    }
}

impl Comparison {
    fn run(&self, steps: &[Step], value: Value<'_>, absent_matches: bool) -> bool {
        match (steps.split_first(), value) {
            (None, value) => self.test.run(value) != self.negated,
            (Some(_), Value::Objects(rows)) => {
                (0..rows.len()).any(|index| self.run(steps, Value::Object(rows.item(index)), absent_matches))
            }
            (Some((Step::Field(field), rest)), Value::Object(row)) => self.run(rest, row.field(*field), absent_matches),
            (Some((Step::Key(key), rest)), Value::Map(map)) => match map.and_then(|map| map.get(key)) {
                Some(value) => self.run(rest, value, absent_matches),
                None if !absent_matches && matches!(self.test, Test::Regex(_)) => self.negated,
                None => self.result_if_missing,
            },
            _ => unreachable!("steps were resolved against the kinds of the row's own table"),
        }
    }
}

impl Test {
    fn run(&self, value: Value<'_>) -> bool {
        match (self, value) {
            (Test::SameStr(expected), Value::Str(text)) => expected == text,
            (Test::SameBool(expected), Value::Bool(value)) => *expected == value,
            (Test::SameInt(expected), Value::Int(value)) => *expected == value,
            (Test::SameUint(expected), Value::Uint(value)) => *expected == value,
            (Test::Has(part), Value::Str(text)) => text.contains(part.as_str()),
            (Test::Has(item), Value::Strs(items)) => items.contains(item),
            (Test::Has(key), Value::Map(map)) => map.is_some_and(|map| map.get(key).is_some()),
            (Test::HasByte(byte), Value::Bytes(bytes)) => bytes.contains(byte),
            (Test::HasByte(byte), Value::Ip(Some(IpAddr::V4(ip)))) => ip.octets().contains(byte),
            (Test::HasByte(byte), Value::Ip(Some(IpAddr::V6(ip)))) => ip.octets().contains(byte),
            (Test::HasByte(_), Value::Ip(None)) => false,
            (Test::Empty, Value::Strs(items)) => items.is_empty(),
            (Test::Empty, Value::Bytes(bytes)) => bytes.is_empty(),
            (Test::Empty, Value::Ip(ip)) => ip.is_none(),
            (Test::Empty, Value::Map(map)) => map.is_none_or(|map| map.is_empty()),
            (Test::Empty, Value::Objects(rows)) => rows.is_empty(),
            (Test::Regex(regex), Value::Str(text)) => regex.is_match(text),
            _ => unreachable!("tests were chosen by the kind of the field"),
        }
    }
}
