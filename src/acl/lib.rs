//! ACL rules and authorization (`spec/acl-and-tls.md` 3, 4, 8).
//!
//! [`Rules`] is a parsed policy. A [`Compiler`] merges the policies of a token into
//! [`Permissions`], and request handlers check those through an [`Authorizer`]. [`Tokens`] holds
//! the agent's own tokens. Resolving a secret ID to its policies is the job of the server's or
//! agent's resolver, not of this crate.

mod authorizer;
mod compile;
#[doc(hidden)]
pub mod fuzzing;
mod permissions;
mod resource;
mod rules;
mod settings;
pub mod templates;
#[cfg(test)]
mod tests;
mod tokens;

pub use authorizer::{ANONYMOUS, Authorizer};
pub use compile::Compiler;
pub use permissions::{Base, Permissions};
pub use resource::{Access, Level, Resource};
pub use rules::{Rule, Rules};
pub use settings::{AclSettings, DefaultPolicy, DownPolicy};
pub use tokens::{AclTokens, TokenUse, Tokens, same_secret};
