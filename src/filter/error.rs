//! Errors of parsing and type-checking an expression. Their messages match go-bexpr's.

use crate::coerce::CoerceError;
use crate::go_regex::{self, RegexError};
use crate::{MAX_BYTES, MAX_COMPARISONS, MAX_PATTERNS};

/// Why an expression is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExpressionError {
    /// The expression exceeds the length limit with this number of bytes.
    #[error("the expression has {0} bytes, at most {MAX_BYTES} are allowed")]
    TooLong(usize),
    /// The expression exceeds the limit on comparisons with this number.
    #[error("the expression has {0} comparisons, at most {MAX_COMPARISONS} are allowed")]
    TooManyComparisons(usize),
    /// The regular expressions are too many or too long.
    #[error(
        "the expression has {patterns} patterns with {bytes} bytes, at most {MAX_PATTERNS} with {} bytes are allowed",
        go_regex::MAX_BYTES
    )]
    TooManyPatterns {
        /// Their number.
        patterns: usize,
        /// Their total length.
        bytes: usize,
    },
    /// The expression does not follow the grammar.
    #[error("{diagnostics}")]
    Syntax {
        /// The parser's report: positions and what was expected there.
        diagnostics: String,
    },
    /// This selector names no field.
    #[error("Selector {0:?} is not valid")]
    UnknownSelector(String),
    /// The operator does not apply to the type of the field.
    #[error("Invalid match operator {operator:?} for selector {selector:?}")]
    InvalidOperator {
        /// The operator's name in go-bexpr.
        operator: &'static str,
        /// The field.
        selector: String,
    },
    /// A literal cannot be converted to the type of the field.
    #[error("Failed to coerce value {:?} for selector {selector:?}: {source}", .source.literal)]
    Coerce {
        /// The field.
        selector: String,
        /// The cause.
        source: CoerceError,
    },
    /// The pattern of `matches` is invalid.
    #[error("Failed to compile regular expression {pattern:?}: {source}")]
    Regex {
        /// The pattern.
        pattern: String,
        /// The cause.
        source: RegexError,
    },
}
