//! Compiles policy rules into permissions, caching both the parsed rules and the merged result.

use super::permissions::{Base, Permissions};
use super::rules::Rules;
use lru::LruCache;
use parking_lot::Mutex;
use std::num::NonZeroUsize;
use std::sync::Arc;
use tribune_types::Result;

/// Parses and merges policies, with an LRU cache for each step.
#[derive(Debug)]
pub struct Compiler {
    base: Base,
    /// Parsed rules, keyed by source text.
    parsed: Mutex<LruCache<Arc<str>, Arc<Rules>>>,
    /// Merged permissions, keyed by the sorted source texts.
    merged: Mutex<LruCache<Vec<Arc<str>>, Arc<Permissions>>>,
}

impl Compiler {
    /// Creates a compiler with the given cache capacities (`spec/acl-and-tls.md` 5.3).
    pub fn new(base: Base, policies: usize, permissions: usize) -> Compiler {
        let [policies, permissions] =
            [policies, permissions].map(|size| NonZeroUsize::new(size).unwrap_or(NonZeroUsize::MIN));
        Compiler {
            base,
            parsed: Mutex::new(LruCache::sparse(policies)),
            merged: Mutex::new(LruCache::sparse(permissions)),
        }
    }

    /// Returns the default policy, which applies when no rule matches.
    pub fn base(&self) -> Base {
        self.base
    }

    /// Returns the merged permissions of these policies.
    ///
    /// # Errors
    /// Returns an error if the rules of a policy are invalid.
    pub fn permissions<'a>(&self, policies: impl IntoIterator<Item = &'a str>) -> Result<Arc<Permissions>> {
        let mut texts: Vec<Arc<str>> = policies.into_iter().map(Arc::from).collect();
        texts.sort_unstable();
        texts.dedup();
        if let Some(cached) = self.merged.lock().get(&texts) {
            return Ok(Arc::clone(cached));
        }
        let rules: Vec<Arc<Rules>> = texts.iter().map(|text| self.rules(text)).collect::<Result<_>>()?;
        let permissions = Arc::new(Permissions::merged(self.base, rules.iter().map(|rules| &**rules)));
        self.merged.lock().put(texts, Arc::clone(&permissions));
        Ok(permissions)
    }

    fn rules(&self, text: &Arc<str>) -> Result<Arc<Rules>> {
        if let Some(cached) = self.parsed.lock().get(text) {
            return Ok(Arc::clone(cached));
        }
        let rules = Arc::new(Rules::parse(text)?);
        self.parsed.lock().put(Arc::clone(text), Arc::clone(&rules));
        Ok(rules)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Access, Resource};

    #[test]
    fn the_same_policies_give_the_same_permissions_in_any_order() {
        let compiler = Compiler::new(Base::Deny, 8, 8);
        let (read, write) = (r#"key_prefix "" { policy = "read" }"#, r#"key "a" { policy = "write" }"#);
        let one = compiler.permissions([read, write]).expect("valid");
        let other = compiler.permissions([write, read, write]).expect("valid");
        assert!(Arc::ptr_eq(&one, &other));
        assert!(one.allows(Resource::Key, Access::Write, "a") && one.allows(Resource::Key, Access::Read, "b"));
        assert!(compiler.permissions([read, "key"]).is_err());
    }
}
