//! Merged ACL rules, indexed for fast lookup (`spec/acl-and-tls.md` 4).
//!
//! Filtering a list of 100,000 rows takes two checks per row, so a check neither allocates nor
//! hashes. Decisions that are the same for all names are precomputed; the rest use binary search.

use super::resource::{Access, Level, NAMED, Resource, SCALARS};
use super::rules::Rules;
use crate::settings::DefaultPolicy;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

/// The default policy, which applies when no rule matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Base {
    /// Nothing is allowed.
    Deny,
    /// Everything but the ACL system and snapshots is allowed.
    Allow,
    /// Everything is allowed.
    Manage,
}

impl Base {
    fn allows(self, resource: Resource) -> bool {
        match self {
            Base::Deny => false,
            Base::Allow => resource != Resource::Acl,
            Base::Manage => true,
        }
    }
}

impl From<DefaultPolicy> for Base {
    fn from(policy: DefaultPolicy) -> Base {
        match policy {
            DefaultPolicy::Allow => Base::Allow,
            DefaultPolicy::Deny => Base::Deny,
        }
    }
}

/// A rule that matches all names that start with `label`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Prefix {
    label: Box<str>,
    level: Level,
    /// Index of the rule whose label is the longest proper prefix of this label.
    parent: Option<u32>,
}

/// The rules for one named resource, with precomputed summaries.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Table {
    /// Exact-match rules, sorted by name.
    exact: Box<[(Box<str>, Level)]>,
    /// Prefix rules, sorted by label.
    prefix: Box<[Prefix]>,
    /// Per access level: the decision, if it is the same for every name.
    uniform: [Option<bool>; 3],
    /// Per access level: whether any rule grants it.
    any: [bool; 3],
    /// Per access level: whether any rule denies it.
    denied: [bool; 3],
}

impl Table {
    fn new(resource: Resource, base: Base, exact: Vec<(Box<str>, Level)>, prefix: Vec<(Box<str>, Level)>) -> Table {
        let rooted = prefix.first().is_some_and(|(label, _)| label.is_empty());
        let levels: Vec<Level> = exact.iter().chain(&prefix).map(|(_, level)| *level).collect();
        let by_access = |decide: &dyn Fn(Access) -> bool| Access::ALL.map(decide);
        let any = by_access(&|access| levels.iter().any(|level| level.grants(access)));
        let denied = by_access(&|access| levels.iter().any(|level| !level.grants(access)));
        let mut uniform = [None; 3];
        for (at, uniform) in uniform.iter_mut().enumerate() {
            let fallback = (!rooted).then(|| base.allows(resource));
            let (yes, no) = (any[at] || fallback == Some(true), denied[at] || fallback == Some(false));
            *uniform = (yes != no).then_some(yes);
        }
        Table { exact: exact.into(), prefix: link_parents(prefix), uniform, any, denied }
    }

    /// Returns the level of the longest prefix rule that matches `name`.
    fn longest_prefix_match(&self, name: &str) -> Option<Level> {
        let mut at = self.prefix.partition_point(|rule| *rule.label <= *name).checked_sub(1);
        // Any label that sorts between a matching prefix and `name` also starts with that prefix,
        // so every match is among its ancestors.
        while let Some(index) = at {
            let rule = &self.prefix[index];
            if name.as_bytes().starts_with(rule.label.as_bytes()) {
                return Some(rule.level);
            }
            at = rule.parent.map(|parent| parent as usize);
        }
        None
    }

    fn level(&self, name: &str) -> Option<Level> {
        match self.exact.binary_search_by(|(label, _)| (**label).cmp(name)) {
            Ok(at) => Some(self.exact[at].1),
            Err(_) => self.longest_prefix_match(name),
        }
    }

    /// Returns the level of the empty-prefix rule, which matches all names.
    fn root(&self) -> Option<Level> {
        self.prefix.first().filter(|rule| rule.label.is_empty()).map(|rule| rule.level)
    }

    /// Returns whether `access` is granted to all names under `prefix`, or `None` if no rule
    /// decides.
    fn below(&self, prefix: &str, access: Access) -> Option<bool> {
        let covering = self.longest_prefix_match(prefix);
        if covering.is_some_and(|level| !level.grants(access)) {
            return Some(false);
        }
        let exact = &self.exact[self.exact.partition_point(|(label, _)| **label < *prefix)..];
        let prefixes = &self.prefix[self.prefix.partition_point(|rule| *rule.label < *prefix)..];
        let mut below = exact
            .iter()
            .map(|(label, level)| (label, *level))
            .take_while(|(label, _)| label.starts_with(prefix))
            .chain(
                prefixes
                    .iter()
                    .map(|rule| (&rule.label, rule.level))
                    .take_while(|(label, _)| label.starts_with(prefix)),
            );
        match below.any(|(_, level)| !level.grants(access)) {
            true => Some(false),
            false => covering.map(|_| true),
        }
    }
}

/// Links each prefix rule to the rule with its longest proper prefix.
fn link_parents(sorted: Vec<(Box<str>, Level)>) -> Box<[Prefix]> {
    let mut linked: Vec<Prefix> = Vec::with_capacity(sorted.len());
    for (label, level) in sorted {
        let mut parent = linked.len().checked_sub(1).map(|last| last as u32);
        while let Some(at) = parent {
            let candidate = &linked[at as usize];
            if label.starts_with(&*candidate.label) {
                break;
            }
            parent = candidate.parent;
        }
        linked.push(Prefix { label, level, parent });
    }
    linked.into()
}

/// The merged rules of a caller, compared by content.
#[derive(Clone, Debug)]
pub struct Permissions {
    base: Base,
    scalars: [Option<Level>; SCALARS],
    tables: [Table; NAMED],
    /// True if every access is allowed.
    everything: bool,
    digest: u64,
}

impl PartialEq for Permissions {
    fn eq(&self, other: &Self) -> bool {
        self.digest == other.digest
            && self.base == other.base
            && self.scalars == other.scalars
            && self.tables == other.tables
    }
}

impl Eq for Permissions {}

impl Hash for Permissions {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.digest);
    }
}

/// Levels by resource, kind and label, while policies are merged.
type Merged = BTreeMap<(usize, bool, Box<str>), Level>;

fn merge(merged: &mut Merged, key: (usize, bool, &str), level: Level) {
    let (table, prefix, label) = key;
    let entry = merged.entry((table, prefix, label.into())).or_insert(level);
    *entry = level.max(*entry);
}

impl Permissions {
    /// Merges the rules of several policies.
    pub fn merged<'a>(base: Base, policies: impl IntoIterator<Item = &'a Rules>) -> Permissions {
        let named = |resource: Resource| resource.named_index().expect("labelled rules apply to named resources");
        let (service, intention) = (named(Resource::Service), named(Resource::Intention));
        let mut scalars = [None; SCALARS];
        let mut merged = Merged::new();
        for policy in policies {
            for (scalar, level) in scalars.iter_mut().zip(policy.scalars) {
                *scalar = level.max(*scalar);
            }
            for rule in &policy.rules {
                let label = rule.resource.normalize_name(&rule.label);
                merge(&mut merged, (named(rule.resource), rule.prefix, &label), rule.level);
                if let Some(level) = rule.intentions {
                    merge(&mut merged, (intention, rule.prefix, &label), level);
                }
            }
        }
        let services: Vec<_> = merged.iter().filter(|((table, ..), _)| *table == service).collect();
        let derived: Vec<_> = services
            .into_iter()
            .map(|((_, prefix, label), level)| {
                let level = if *level == Level::Deny { Level::Deny } else { Level::Read };
                ((intention, *prefix, label.clone()), level)
            })
            .collect();
        for (key, level) in derived {
            merged.entry(key).or_insert(level);
        }
        Permissions::compiled(base, scalars, merged)
    }

    /// Returns the permissions of the default policy alone.
    pub fn from_base(base: Base) -> Permissions {
        Permissions::compiled(base, [None; SCALARS], Merged::new())
    }

    fn compiled(base: Base, scalars: [Option<Level>; SCALARS], merged: Merged) -> Permissions {
        let mut rows: [(Vec<_>, Vec<_>); NAMED] = Default::default();
        for ((table, prefix, label), level) in merged {
            let (exact, prefixes) = &mut rows[table];
            if prefix {
                prefixes.push((label, level))
            } else {
                exact.push((label, level))
            };
        }
        let mut resources = Resource::ALL[SCALARS..].iter();
        let tables = rows.map(|(exact, prefix)| {
            Table::new(*resources.next().expect("as many tables as resources with names"), base, exact, prefix)
        });
        let mut permissions = Permissions { base, scalars, tables, everything: false, digest: 0 };
        permissions.everything = Resource::ALL
            .into_iter()
            .all(|resource| Access::ALL.into_iter().all(|access| permissions.uniform(resource, access) == Some(true)));
        let mut hasher = DefaultHasher::new();
        (base, scalars, &permissions.tables).hash(&mut hasher);
        permissions.digest = hasher.finish();
        permissions
    }

    /// Returns the decision if it is the same for every name.
    pub fn uniform(&self, resource: Resource, access: Access) -> Option<bool> {
        match resource.named_index() {
            Some(at) => self.tables[at].uniform[access as usize],
            None => Some(self.scalar(resource, access)),
        }
    }

    /// Returns true if no access is ever denied.
    pub fn everything(&self) -> bool {
        self.everything
    }

    fn scalar(&self, resource: Resource, access: Access) -> bool {
        match (self.scalars[resource as usize], resource) {
            (Some(level), _) => level.grants(access),
            (None, Resource::Mesh | Resource::Peering) => self.scalar(Resource::Operator, access),
            (None, _) => self.base.allows(resource),
        }
    }

    /// Whether `access` to the named resource is granted. For intentions, the name `*` means any
    /// service when reading and all services when writing.
    pub fn allows(&self, resource: Resource, access: Access, name: &str) -> bool {
        let Some(at) = resource.named_index() else { return self.scalar(resource, access) };
        let table = &self.tables[at];
        if let Some(decided) = table.uniform[access as usize] {
            return decided;
        }
        if resource == Resource::Intention && name == "*" {
            return if access == Access::Write { self.all(resource, access) } else { self.any(resource, access) };
        }
        match table.level(&resource.normalize_name(name)) {
            Some(level) => level.grants(access),
            None => self.base.allows(resource),
        }
    }

    /// Whether `access` is granted to everything whose name begins with `prefix`
    /// (`spec/acl-and-tls.md` 4.5).
    pub fn allows_below(&self, resource: Resource, access: Access, prefix: &str) -> bool {
        let Some(at) = resource.named_index() else { return self.scalar(resource, access) };
        let table = &self.tables[at];
        table.below(&resource.normalize_name(prefix), access).unwrap_or_else(|| self.base.allows(resource))
    }

    /// Whether `access` is granted to at least one name.
    pub fn any(&self, resource: Resource, access: Access) -> bool {
        let Some(at) = resource.named_index() else { return self.scalar(resource, access) };
        let table = &self.tables[at];
        table.any[access as usize] || (table.root().is_none() && self.base.allows(resource))
    }

    /// Whether `access` is granted to each name.
    pub fn all(&self, resource: Resource, access: Access) -> bool {
        let Some(at) = resource.named_index() else { return self.scalar(resource, access) };
        let table = &self.tables[at];
        !table.denied[access as usize] && (table.root().is_some() || self.base.allows(resource))
    }
}
