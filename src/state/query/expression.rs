//! The `${...}` interpolation language of prepared query templates (`spec/semantics.md` 17.4):
//! variables, the `match` function, numbers, quoted strings and arithmetic. A string is parsed once
//! and evaluated for every lookup.

use std::iter::Peekable;
use std::str::CharIndices;

/// Maximum nesting depth of an expression.
const MAX_DEPTH: u32 = 32;

/// Maximum number of operators in a string. Each one adds a level to the tree, which is evaluated
/// and dropped recursively.
const MAX_OPERATORS: u32 = 64;

/// Resolves variables and capture groups.
pub trait Scope {
    /// Returns the value of a variable such as `name.full`.
    fn variable(&self, name: &str) -> Option<String>;
    /// Returns capture group `number` of the query's regular expression.
    fn group(&self, number: i64) -> String;
}

/// A parsed string with interpolations.
#[derive(Clone, Debug, PartialEq)]
pub struct Interpolated(Vec<Part>);

#[derive(Clone, Debug, PartialEq)]
enum Part {
    Literal(String),
    Expression(Node),
}

/// Line and column, both from 1.
type TextPosition = (usize, usize);

#[derive(Clone, Debug, PartialEq)]
enum Node {
    Integer(i64),
    Float(f64),
    Quoted(Interpolated),
    Name(String, TextPosition),
    Call(String, Vec<Node>, TextPosition),
    Negated(Box<Node>),
    Arithmetic(Box<Node>, char, Box<Node>),
}

#[derive(Clone, Debug, PartialEq)]
enum Value {
    Text(String),
    Integer(i64),
    Float(f64),
}

impl Interpolated {
    /// Parses a string.
    ///
    /// # Errors
    /// Returns an error if the syntax is invalid or a limit is exceeded.
    pub fn parse(source: &str) -> Result<Interpolated, ExpressionError> {
        let mut parser = Parser { rest: source.char_indices().peekable(), source, depth: 0, operators: 0 };
        parser.text(None).ok_or(ExpressionError::Syntax)
    }

    /// Evaluates the interpolations.
    ///
    /// # Errors
    /// Returns an error for an unknown variable or function, or a value of the wrong type.
    pub fn render(&self, scope: &impl Scope) -> Result<String, ExpressionError> {
        let mut out = String::new();
        for part in &self.0 {
            match part {
                Part::Literal(text) => out.push_str(text),
                Part::Expression(node) => out.push_str(&node.evaluate(scope)?.into_text()),
            }
        }
        Ok(out)
    }
}

struct Parser<'a> {
    rest: Peekable<CharIndices<'a>>,
    source: &'a str,
    depth: u32,
    operators: u32,
}

impl Parser<'_> {
    fn peek(&mut self) -> Option<char> {
        self.rest.peek().map(|(_, ch)| *ch)
    }

    fn eat(&mut self, expected: char) -> bool {
        self.rest.next_if(|(_, ch)| *ch == expected).is_some()
    }

    fn skip_whitespace(&mut self) {
        while self.rest.next_if(|(_, ch)| ch.is_whitespace()).is_some() {}
    }

    fn position(&mut self) -> TextPosition {
        let at = self.rest.peek().map_or(self.source.len(), |(at, _)| *at);
        let before = &self.source[..at];
        let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
        (before.matches('\n').count() + 1, before[line_start..].chars().count() + 1)
    }

    /// Parses up to the end of the input, or up to the closing quote `end`.
    fn text(&mut self, end: Option<char>) -> Option<Interpolated> {
        let (mut parts, mut literal) = (Vec::new(), String::new());
        loop {
            let Some((_, ch)) = self.rest.next() else {
                if end.is_some() {
                    return None;
                }
                break;
            };
            match ch {
                ch if Some(ch) == end => break,
                '\\' if end.is_some() => literal.push(match self.rest.next()?.1 {
                    'n' => '\n',
                    't' => '\t',
                    ch @ ('"' | '\\') => ch,
                    _ => return None,
                }),
                '$' if self.eat('{') => {
                    if !literal.is_empty() {
                        parts.push(Part::Literal(std::mem::take(&mut literal)));
                    }
                    parts.push(Part::Expression(self.braced()?));
                }
                '$' if self.starts_escape() => {
                    self.rest.next();
                    self.rest.next();
                    literal.push_str("${");
                }
                ch => literal.push(ch),
            }
        }
        if !literal.is_empty() {
            parts.push(Part::Literal(literal));
        }
        Some(Interpolated(parts))
    }

    /// Returns whether the `$` just read starts the escape `$${`.
    fn starts_escape(&mut self) -> bool {
        self.rest.peek().is_some_and(|(at, _)| self.source[*at..].starts_with("${"))
    }

    fn braced(&mut self) -> Option<Node> {
        let node = self.sum()?;
        self.eat('}').then_some(node)
    }

    fn sum(&mut self) -> Option<Node> {
        self.chain(&['+', '-'], Self::product)
    }

    fn product(&mut self) -> Option<Node> {
        self.chain(&['*', '/', '%'], Self::operand)
    }

    /// Parses left-associative operators of one precedence level.
    fn chain(&mut self, operators: &[char], operand: fn(&mut Self) -> Option<Node>) -> Option<Node> {
        let mut node = operand(self)?;
        while let Some(operator) = self.peek().filter(|ch| operators.contains(ch)) {
            self.rest.next();
            self.operators += 1;
            if self.operators > MAX_OPERATORS {
                return None;
            }
            node = Node::Arithmetic(Box::new(node), operator, Box::new(operand(self)?));
        }
        Some(node)
    }

    fn operand(&mut self) -> Option<Node> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return None;
        }
        self.skip_whitespace();
        let node = match self.peek()? {
            '"' => {
                self.rest.next();
                Node::Quoted(self.text(Some('"'))?)
            }
            '(' => {
                self.rest.next();
                let node = self.sum()?;
                self.eat(')').then_some(node)?
            }
            '-' => {
                self.rest.next();
                Node::Negated(Box::new(self.operand()?))
            }
            ch if ch.is_ascii_digit() => self.number()?,
            ch if ch.is_alphabetic() || ch == '_' => self.name()?,
            _ => return None,
        };
        self.skip_whitespace();
        self.depth -= 1;
        Some(node)
    }

    fn take_while(&mut self, accept: impl Fn(char) -> bool) -> String {
        std::iter::from_fn(|| self.rest.next_if(|(_, ch)| accept(*ch))).map(|(_, ch)| ch).collect()
    }

    fn number(&mut self) -> Option<Node> {
        let digits = self.take_while(|ch| ch.is_ascii_digit() || ch == '.');
        if digits.contains('.') { digits.parse().ok().map(Node::Float) } else { digits.parse().ok().map(Node::Integer) }
    }

    fn name(&mut self) -> Option<Node> {
        let position = self.position();
        let name = self.take_while(|ch| ch.is_alphanumeric() || matches!(ch, '_' | '-' | '.' | '*'));
        if !self.eat('(') {
            return Some(Node::Name(name, position));
        }
        let mut arguments = Vec::new();
        self.skip_whitespace();
        if !self.eat(')') {
            loop {
                arguments.push(self.sum()?);
                if self.eat(')') {
                    break;
                }
                self.eat(',').then_some(())?;
            }
        }
        Some(Node::Call(name, arguments, position))
    }
}

impl Node {
    fn evaluate(&self, scope: &impl Scope) -> Result<Value, ExpressionError> {
        Ok(match self {
            Node::Integer(number) => Value::Integer(*number),
            Node::Float(number) => Value::Float(*number),
            Node::Quoted(text) => Value::Text(text.render(scope)?),
            Node::Name(name, (line, column)) => Value::Text(scope.variable(name).ok_or_else(|| {
                ExpressionError::UnknownVariable { line: *line, column: *column, name: name.to_owned() }
            })?),
            Node::Call(name, arguments, (line, column)) => match (name.as_str(), arguments.as_slice()) {
                ("match", [number]) => Value::Text(scope.group(number.evaluate(scope)?.into_integer()?)),
                ("match", arguments) => {
                    return Err(ExpressionError::ArgumentCount {
                        line: *line,
                        column: *column,
                        count: arguments.len(),
                    });
                }
                _ => {
                    return Err(ExpressionError::UnknownFunction {
                        line: *line,
                        column: *column,
                        name: name.to_owned(),
                    });
                }
            },
            Node::Negated(node) => match node.evaluate(scope)? {
                Value::Float(number) => Value::Float(-number),
                value => Value::Integer(value.into_integer()?.wrapping_neg()),
            },
            Node::Arithmetic(left, operator, right) => {
                arithmetic(left.evaluate(scope)?, *operator, right.evaluate(scope)?)?
            }
        })
    }
}

/// Computes in floating point if either operand is a float, otherwise in integers.
fn arithmetic(left: Value, operator: char, right: Value) -> Result<Value, ExpressionError> {
    if matches!(left, Value::Float(_)) || matches!(right, Value::Float(_)) {
        let (left, right) = (left.into_float()?, right.into_float()?);
        return Ok(Value::Float(match operator {
            '+' => left + right,
            '-' => left - right,
            '*' => left * right,
            '/' => left / right,
            _ => left % right,
        }));
    }
    let (left, right) = (left.into_integer()?, right.into_integer()?);
    let result = match operator {
        '+' => Some(left.wrapping_add(right)),
        '-' => Some(left.wrapping_sub(right)),
        '*' => Some(left.wrapping_mul(right)),
        '/' => left.checked_div(right),
        _ => left.checked_rem(right),
    };
    result.map(Value::Integer).ok_or(ExpressionError::DivideByZero)
}

impl Value {
    fn into_text(self) -> String {
        match self {
            Value::Text(text) => text,
            Value::Integer(number) => number.to_string(),
            Value::Float(number) => number.to_string(),
        }
    }

    fn into_integer(self) -> Result<i64, ExpressionError> {
        match self {
            Value::Integer(number) => Ok(number),
            Value::Float(number) => Ok(number as i64),
            Value::Text(text) => text.parse().map_err(|_| ExpressionError::NotAnInteger(text)),
        }
    }

    fn into_float(self) -> Result<f64, ExpressionError> {
        match self {
            Value::Integer(number) => Ok(number as f64),
            Value::Float(number) => Ok(number),
            Value::Text(text) => text.parse().map_err(|_| ExpressionError::NotAFloat(text)),
        }
    }
}

/// An error parsing or evaluating an expression.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExpressionError {
    #[error("parse error: syntax error")]
    Syntax,
    #[error("{line}:{column}: unknown variable accessed: {name}")]
    UnknownVariable { line: usize, column: usize, name: String },
    #[error("{line}:{column}: unknown function called: {name}")]
    UnknownFunction { line: usize, column: usize, name: String },
    #[error("{line}:{column}: match: expected 1 arguments, got {count}")]
    ArgumentCount { line: usize, column: usize, count: usize },
    #[error("divide by zero")]
    DivideByZero,
    #[error("__builtin_StringToInt: strconv.ParseInt: parsing {0:?}: invalid syntax")]
    NotAnInteger(String),
    #[error("__builtin_StringToFloat: strconv.ParseFloat: parsing {0:?}: invalid syntax")]
    NotAFloat(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    const SYNTAX: &str = "parse error: syntax error";

    struct Fixed;

    impl Scope for Fixed {
        fn variable(&self, name: &str) -> Option<String> {
            (name == "name.full").then(|| "t1".to_owned())
        }

        fn group(&self, number: i64) -> String {
            format!("<{number}>")
        }
    }

    fn render(source: &str) -> Result<String, ExpressionError> {
        Interpolated::parse(source)?.render(&Fixed)
    }

    #[test]
    fn variables_groups_and_arithmetic_are_evaluated() {
        let cases = [
            ("plain", "plain"),
            ("", ""),
            ("${name.full}}", "t1}"),
            ("a-${ name.full }-b", "a-t1-b"),
            ("$${x}", "${x}"),
            ("$x$", "$x$"),
            ("${match(1+0)}", "<1>"),
            ("${match(-1)}", "<-1>"),
            ("${match(1.5)}", "<1>"),
            ("${match(\"2\")}", "<2>"),
            ("${1 + 2 * 3}", "7"),
            ("${(1 + 2) * 3 % 4}", "1"),
            ("${\"a${name.full}\"}", "at1"),
            ("ü${name.full}", "üt1"),
        ];
        for (source, expected) in cases {
            assert_eq!(render(source), Ok(expected.to_owned()), "{source}");
        }
    }

    #[test]
    fn syntax_and_evaluation_errors_are_reported() {
        let number =
            |text: &str| format!("__builtin_StringToInt: strconv.ParseInt: parsing \"{text}\": invalid syntax");
        let cases = [
            ("${", SYNTAX.to_owned()),
            ("${}", SYNTAX.into()),
            ("${name.full", SYNTAX.into()),
            ("${1+}", SYNTAX.into()),
            ("${@}", SYNTAX.into()),
            ("${\"a}", SYNTAX.into()),
            ("${name full}", SYNTAX.into()),
            ("${foo}", "1:3: unknown variable accessed: foo".into()),
            ("a\n ${name.}", "2:4: unknown variable accessed: name.".into()),
            ("${match(a)}", "1:9: unknown variable accessed: a".into()),
            ("${match()}", "1:3: match: expected 1 arguments, got 0".into()),
            ("${match(1,2)}", "1:3: match: expected 1 arguments, got 2".into()),
            ("${foo(1)}", "1:3: unknown function called: foo".into()),
            ("${match(\"x\")}", number("x")),
            ("${name.full + 1}", number("t1")),
            ("${1 / 0}", "divide by zero".into()),
        ];
        for (source, expected) in cases {
            assert_eq!(render(source).unwrap_err().to_string(), expected, "{source}");
        }
    }

    #[test]
    fn nesting_is_bounded() {
        let deep = format!("${{{}1{}}}", "(".repeat(1000), ")".repeat(1000));
        assert_eq!(render(&deep), Err(ExpressionError::Syntax));
        let deep = "${\"".repeat(1000);
        assert_eq!(render(&deep), Err(ExpressionError::Syntax));
    }
}
