//! The encodings of a read result: compact, indented and pretty JSON, each plain or gzipped.
//! Identical reads with the same encoding share one body, so it is compressed only once.

use crate::json::Style;
use tribune_server::Encoding;

/// The encodings of one view of a reply, by [`Style`] and compression.
pub struct Encodings<R: 'static> {
    /// Plain, then compressed: compact, indented, pretty.
    pub forms: [Encoding<R>; 6],
}

impl<R> Encodings<R> {
    /// Returns the encoding for a style and compression setting.
    pub fn select(&self, style: Style, gzip: bool) -> &Encoding<R> {
        let style = match style {
            Style::Compact => 0,
            Style::Indented => 1,
            Style::Pretty => 2,
        };
        &self.forms[style + if gzip { 3 } else { 0 }]
    }
}

/// Declares the encodings of views: `encodings! { NODES: IndexedNodes, reply => &reply.nodes; }`.
macro_rules! encodings {
    ($($(#[$doc:meta])* $name:ident: $reply:ty, $bound:pat => $view:expr;)*) => {$(
        $(#[$doc])*
        static $name: $crate::encodings::Encodings<$reply> = {
            use $crate::encodings::encode;
            use $crate::json::Style;
            use tribune_server::Encoding;
            $crate::encodings::Encodings { forms: [
                Encoding {
                    name: concat!(stringify!($name), " compact"),
                    encode: |$bound: &$reply| encode($view, Style::Compact, false),
                },
                Encoding {
                    name: concat!(stringify!($name), " indented"),
                    encode: |$bound: &$reply| encode($view, Style::Indented, false),
                },
                Encoding {
                    name: concat!(stringify!($name), " pretty"),
                    encode: |$bound: &$reply| encode($view, Style::Pretty, false),
                },
                Encoding {
                    name: concat!(stringify!($name), " compact gzip"),
                    encode: |$bound: &$reply| encode($view, Style::Compact, true),
                },
                Encoding {
                    name: concat!(stringify!($name), " indented gzip"),
                    encode: |$bound: &$reply| encode($view, Style::Indented, true),
                },
                Encoding {
                    name: concat!(stringify!($name), " pretty gzip"),
                    encode: |$bound: &$reply| encode($view, Style::Pretty, true),
                },
            ] }
        };
    )*};
}
pub(super) use encodings;

/// Encodes a view. Small bodies are never compressed.
///
/// # Errors
/// Returns the same errors as [`crate::json::to_bytes`].
pub fn encode<T: serde::Serialize>(view: T, style: Style, gzip: bool) -> tribune_types::Result<bytes::Bytes> {
    let body = crate::json::to_bytes(&view, style)?;
    Ok(if gzip && body.len() >= crate::response::MIN_GZIP_BYTES { crate::response::gzip(&body) } else { body })
}
