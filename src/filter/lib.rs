//! The go-bexpr expression language of `?filter=` (`spec/http-api.md` 1.15).
//!
//! A [`Filter`] is parsed once and evaluated on typed rows. A row type implements [`Filterable`]
//! with a table of its selectable [`Field`]s. Parsing resolves every selector against that table,
//! so evaluation only follows indexes and borrows values, and never allocates.

mod cache;
mod coerce;
mod error;
mod evaluate;
#[doc(hidden)]
pub mod fuzzing;
pub mod go_regex;
mod parse;
mod tables;
#[cfg(test)]
mod tests;
mod value;

pub use coerce::CoerceError;
pub use error::ExpressionError;
pub use value::{Field, FieldKind, Filterable, Mapping, Record, Sequence, Table, TableOf, Typed, Value, kind_of};

use evaluate::Program;
use std::any::type_name;
use std::borrow::Borrow;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tribune_telemetry::limits;
use tribune_types::Error;

/// Prefix of every parse error.
const ERROR_PREFIX: &str = "Failed to create boolean expression evaluator: ";

/// Maximum expression length in bytes.
const MAX_BYTES: usize = 64 << 10;
/// Maximum number of comparisons in an expression.
const MAX_COMPARISONS: usize = 1024;
/// Maximum number of regular expressions in an expression. Their total length is limited to that of
/// a single pattern.
const MAX_PATTERNS: usize = 32;
/// Time limit for filtering a set of rows.
const MAX_TIME: Duration = Duration::from_secs(5);
/// Number of rows between deadline checks, for expressions without regular expressions.
const DEADLINE_CHECK_ROWS: usize = 64;

/// A parsed expression over rows of type `T`.
pub struct Filter<T> {
    /// `None` accepts every row.
    program: Option<Arc<Program>>,
    row: PhantomData<fn(&T)>,
}

impl<T: Filterable> Filter<T> {
    /// Parses an expression and checks its selectors and operators against `T`. An empty expression
    /// accepts every row. Recent expressions with regular expressions are cached. See also
    /// [`is_costly`].
    ///
    /// Errors have status 500 and match Consul's messages, including the prefix (`spec/http-api.md`
    /// 1.15).
    pub fn parse(text: &str) -> Result<Filter<T>, Error> {
        Filter::compile(text).map_err(parse_error)
    }

    /// Parses an expression as [`Filter::parse`] does, but returns the typed error.
    ///
    /// # Errors
    /// Returns an error if the expression is malformed, too large or does not fit `T`.
    pub fn compile(text: &str) -> Result<Filter<T>, ExpressionError> {
        let cached = cache::get(type_name::<T>(), text);
        let program = match cached {
            Some(program) => Some(program),
            None => syntax(text)?.map(|syntax| compile::<T>(text, &syntax)).transpose()?,
        };
        Ok(Filter { program, row: PhantomData })
    }

    /// Returns whether the expression is empty and so accepts every row.
    pub fn is_empty(&self) -> bool {
        self.program.is_none()
    }

    /// Evaluates the expression on one row.
    pub fn matches(&self, row: &T) -> bool {
        self.program.as_ref().is_none_or(|program| program.run(Value::Object(row)))
    }

    /// Evaluates the expression for an access decision. In Consul, `key matches "pattern"` is true
    /// for any pattern when a map lacks the key, and so it is in [`Filter::matches`]; here it is
    /// false.
    pub fn matches_strict(&self, row: &T) -> bool {
        self.program.as_ref().is_none_or(|program| program.run_strict(Value::Object(row)))
    }

    /// Retains only the rows that match.
    ///
    /// # Errors
    /// Returns an error if evaluation exceeds the time limit.
    pub fn retain<R: Borrow<T>>(&self, rows: &mut Vec<R>) -> Result<(), Error> {
        self.retain_with_timeout(MAX_TIME, rows)
    }

    fn retain_with_timeout<R: Borrow<T>>(&self, timeout: Duration, rows: &mut Vec<R>) -> Result<(), Error> {
        let Some(program) = &self.program else { return Ok(()) };
        let check_every = if program.size().patterns > 0 { 1 } else { DEADLINE_CHECK_ROWS };
        let (start, mut rows_visited, mut timed_out) = (Instant::now(), 0, false);
        rows.retain(|row| {
            timed_out = timed_out || (rows_visited % check_every == 0 && start.elapsed() > timeout);
            rows_visited += 1;
            !timed_out && program.run(Value::Object(row.borrow()))
        });
        if timed_out {
            limits::FILTER_TIME.exceeded();
            let text = format!("Evaluating the filter takes longer than {} s", timeout.as_secs());
            return Err(Error::with_status(500, text));
        }
        Ok(())
    }
}

/// Checks only the syntax, for endpoints that validate selectors only when there are rows
/// (`/v1/agent/checks`).
pub fn check_syntax(text: &str) -> Result<(), Error> {
    syntax(text).map(drop).map_err(parse_error)
}

/// Returns the number of regular expressions in a filter without compiling them; zero if the filter
/// does not parse.
pub fn pattern_count(text: &str) -> usize {
    syntax(text).ok().flatten().map_or(0, |syntax| syntax.size().patterns)
}

/// Returns whether compiling or evaluating the expression could take long enough to stall other
/// requests.
pub fn is_costly(text: &str) -> bool {
    const COSTLY_BYTES: usize = 1 << 10;
    text.len() > COSTLY_BYTES || text.contains("matches")
}

fn parse_error(reason: ExpressionError) -> Error {
    Error::with_status(500, format!("{ERROR_PREFIX}{reason}"))
}

/// Parses an expression and enforces all limits except the compiled size of its patterns.
fn syntax(text: &str) -> Result<Option<parse::Syntax>, ExpressionError> {
    if text.is_empty() {
        return Ok(None);
    }
    if text.len() > MAX_BYTES {
        limits::FILTER_SIZE.exceeded();
        return Err(ExpressionError::TooLong(text.len()));
    }
    let syntax = parse::parse(text)?;
    let size = syntax.size();
    if size.comparisons > MAX_COMPARISONS {
        limits::FILTER_SIZE.exceeded();
        return Err(ExpressionError::TooManyComparisons(size.comparisons));
    }
    if size.patterns > MAX_PATTERNS || size.pattern_bytes > go_regex::MAX_BYTES {
        limits::FILTER_PATTERNS.exceeded();
        return Err(ExpressionError::TooManyPatterns { patterns: size.patterns, bytes: size.pattern_bytes });
    }
    Ok(Some(syntax))
}

fn compile<T: Filterable>(text: &str, syntax: &parse::Syntax) -> Result<Arc<Program>, ExpressionError> {
    let program = Arc::new(evaluate::compile(syntax, &TableOf::<T>::TABLE)?);
    cache::put(type_name::<T>(), text, &program);
    Ok(program)
}
