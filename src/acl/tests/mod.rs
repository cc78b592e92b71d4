//! Tests for rule parsing, error messages, authorization properties and templates.

mod authorizers;
mod language;
mod properties;
mod templates;
