//! Property tests that compare compiled permissions with a naive evaluator.

use crate::{Access, Base, Level, Permissions, Resource, Rule, Rules};
use proptest::prelude::*;

const NAMES: &[&str] = &["", "a", "a/", "a/b", "a/b/c", "ab", "b", "é", "éa", "*", "zz"];
const LABELLED: &[Resource] = &[
    Resource::Agent,
    Resource::Event,
    Resource::Key,
    Resource::Node,
    Resource::Query,
    Resource::Service,
    Resource::Session,
];

fn level() -> impl Strategy<Value = Level> {
    proptest::sample::select(vec![Level::Read, Level::List, Level::Write, Level::Deny])
}

fn rule() -> impl Strategy<Value = Rule> {
    let parts = (
        proptest::sample::select(LABELLED),
        any::<bool>(),
        proptest::sample::select(NAMES),
        level(),
        proptest::option::of(level()),
    );
    parts.prop_map(|(resource, prefix, label, level, intentions)| Rule {
        resource,
        prefix,
        label: label.to_owned(),
        level,
        intentions: intentions.filter(|_| resource == Resource::Service),
    })
}

fn policy() -> impl Strategy<Value = Rules> {
    let scalars = proptest::array::uniform5(proptest::option::of(level()));
    (scalars, proptest::collection::vec(rule(), 0..12)).prop_map(|(scalars, rules)| Rules { scalars, rules })
}

fn base() -> impl Strategy<Value = Base> {
    proptest::sample::select(vec![Base::Deny, Base::Allow, Base::Manage])
}

/// Naive evaluator that scans every rule of every policy for each check.
struct NaiveEvaluator<'a> {
    base: Base,
    policies: &'a [Rules],
}

impl NaiveEvaluator<'_> {
    fn fallback(&self, resource: Resource) -> bool {
        match self.base {
            Base::Manage => true,
            Base::Allow => resource != Resource::Acl,
            Base::Deny => false,
        }
    }

    /// Returns the level with the highest precedence: deny, write, list, read.
    fn strongest(levels: &[Level]) -> Option<Level> {
        [Level::Deny, Level::Write, Level::List, Level::Read].into_iter().find(|level| levels.contains(level))
    }

    /// Returns the merged level of one label across all policies.
    fn merged_level(&self, resource: Resource, prefix: bool, label: &str) -> Option<Level> {
        let rules_for = |resource| {
            let rules = self.policies.iter().flat_map(|policy| &policy.rules);
            rules.filter(move |rule| rule.resource == resource && rule.prefix == prefix && rule.label == label)
        };
        if resource != Resource::Intention {
            return Self::strongest(&rules_for(resource).map(|rule| rule.level).collect::<Vec<_>>());
        }
        let explicit: Vec<Level> = rules_for(Resource::Service).filter_map(|rule| rule.intentions).collect();
        Self::strongest(&explicit).or_else(|| match self.merged_level(Resource::Service, prefix, label)? {
            Level::Deny => Some(Level::Deny),
            _ => Some(Level::Read),
        })
    }

    fn grants(level: Level, access: Access) -> bool {
        match (level, access) {
            (Level::Write, _) | (Level::List, Access::Read | Access::List) | (Level::Read, Access::Read) => true,
            (Level::Deny, _) | (Level::List, Access::Write) | (Level::Read, Access::List | Access::Write) => false,
        }
    }

    /// Returns the level of the longest matching prefix rule.
    fn longest_prefix_match(&self, resource: Resource, name: &str) -> Option<Level> {
        let mut parts: Vec<&str> = NAMES.iter().copied().filter(|part| name.starts_with(part)).collect();
        parts.sort_by_key(|part| part.len());
        parts.into_iter().rev().find_map(|part| self.merged_level(resource, true, part))
    }

    fn all_levels(&self, resource: Resource) -> Vec<Level> {
        let labels = NAMES.iter().flat_map(|name| [(false, name), (true, name)]);
        labels.filter_map(|(prefix, label)| self.merged_level(resource, prefix, label)).collect()
    }

    fn scalar(&self, resource: Resource, access: Access) -> bool {
        let levels: Vec<Level> = self.policies.iter().filter_map(|policy| policy.scalars[resource as usize]).collect();
        match (Self::strongest(&levels), resource) {
            (Some(level), _) => Self::grants(level, access),
            (None, Resource::Mesh | Resource::Peering) => self.scalar(Resource::Operator, access),
            (None, _) => self.fallback(resource),
        }
    }

    fn allows(&self, resource: Resource, access: Access, name: &str) -> bool {
        if !LABELLED.contains(&resource) && resource != Resource::Intention {
            return self.scalar(resource, access);
        }
        if resource == Resource::Intention && name == "*" {
            return if access == Access::Write { self.all(resource, access) } else { self.any(resource, access) };
        }
        match self.merged_level(resource, false, name).or_else(|| self.longest_prefix_match(resource, name)) {
            Some(level) => Self::grants(level, access),
            None => self.fallback(resource),
        }
    }

    fn any(&self, resource: Resource, access: Access) -> bool {
        let granted = self.all_levels(resource).into_iter().any(|level| Self::grants(level, access));
        granted || (self.merged_level(resource, true, "").is_none() && self.fallback(resource))
    }

    fn all(&self, resource: Resource, access: Access) -> bool {
        let denied = self.all_levels(resource).into_iter().any(|level| !Self::grants(level, access));
        !denied && (self.merged_level(resource, true, "").is_some() || self.fallback(resource))
    }

    fn below(&self, resource: Resource, access: Access, prefix: &str) -> bool {
        let covering = self.longest_prefix_match(resource, prefix);
        let below = NAMES
            .iter()
            .filter(|name| name.starts_with(prefix))
            .flat_map(|name| [self.merged_level(resource, false, name), self.merged_level(resource, true, name)]);
        if covering.into_iter().chain(below.flatten()).any(|level| !Self::grants(level, access)) {
            return false;
        }
        covering.is_some() || self.fallback(resource)
    }
}

/// Names to check: the rule labels, and names that extend them.
fn probe_names() -> impl Iterator<Item = String> {
    NAMES.iter().flat_map(|name| ["", "x", "/", "\u{10ffff}"].map(|tail| format!("{name}{tail}")))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn decisions_match_naive_evaluator(base in base(), policies in proptest::collection::vec(policy(), 0..4)) {
        let slow = NaiveEvaluator { base, policies: &policies };
        let permissions = Permissions::merged(base, &policies);
        let mut everything = true;
        for resource in Resource::ALL {
            for access in Access::ALL {
                for name in probe_names() {
                    let expected = slow.allows(resource, access, &name);
                    prop_assert_eq!(permissions.allows(resource, access, &name), expected, "{:?} {:?} {:?}", resource, access, name);
                    everything &= expected;
                }
                if resource as usize >= 5 {
                    prop_assert_eq!(permissions.any(resource, access), slow.any(resource, access), "any {:?} {:?}", resource, access);
                    prop_assert_eq!(permissions.all(resource, access), slow.all(resource, access), "all {:?} {:?}", resource, access);
                }
            }
        }
        prop_assert!(everything || !permissions.everything());
        for (prefix, access) in probe_names().flat_map(|prefix| Access::ALL.map(|access| (prefix.clone(), access))) {
            let expected = slow.below(Resource::Key, access, &prefix);
            prop_assert_eq!(permissions.allows_below(Resource::Key, access, &prefix), expected, "{:?} {:?}", access, prefix);
        }
    }

    #[test]
    fn the_order_and_number_of_policies_changes_nothing(base in base(), policies in proptest::collection::vec(policy(), 1..4)) {
        let once = Permissions::merged(base, &policies);
        let mut reordered: Vec<Rules> = policies.iter().rev().cloned().collect();
        reordered.extend(policies.clone());
        prop_assert_eq!(once, Permissions::merged(base, &reordered));
    }
}

#[test]
fn everything_is_true_only_if_nothing_is_denied() {
    let all = Rules::parse(
        r#"acl = "write" operator = "write" keyring = "write" agent_prefix "" { policy = "write" }
        event_prefix "" { policy = "write" } key_prefix "" { policy = "write" } node_prefix "" { policy = "write" }
        query_prefix "" { policy = "write" } service_prefix "" { policy = "write" intentions = "write" }
        session_prefix "" { policy = "write" }"#,
    )
    .expect("valid");
    assert!(Permissions::merged(Base::Deny, [&all]).everything());
    let but_one = Rules::parse(r#"key "x" { policy = "list" }"#).expect("valid");
    assert!(!Permissions::merged(Base::Deny, [&all, &but_one]).everything());
    assert!(Permissions::from_base(Base::Manage).everything());
    assert!(!Permissions::from_base(Base::Allow).everything());
}
