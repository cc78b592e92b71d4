//! The built-in ACL policies (`spec/acl-and-tls.md` 2.1).

use super::{AclPolicy, GLOBAL_MANAGEMENT_ID, GLOBAL_READ_ONLY_ID};

/// Rules template of both policies; `%` is replaced by the access level.
const RULES: &str = concat!(
    "\nacl = \"%\"",
    "\nagent_prefix \"\" {\n\tpolicy = \"%\"\n}",
    "\nevent_prefix \"\" {\n\tpolicy = \"%\"\n}",
    "\nkey_prefix \"\" {\n\tpolicy = \"%\"\n}",
    "\nkeyring = \"%\"",
    "\nnode_prefix \"\" {\n\tpolicy = \"%\"\n}",
    "\noperator = \"%\"",
    "\nmesh = \"%\"",
    "\npeering = \"%\"",
    "\nquery_prefix \"\" {\n\tpolicy = \"%\"\n}",
    "\nservice_prefix \"\" {\n\tpolicy = \"%\"\n\tintentions = \"%\"\n}",
    "\nsession_prefix \"\" {\n\tpolicy = \"%\"\n}",
);

/// A built-in ACL policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BuiltinPolicy {
    /// The policy's fixed ID.
    pub id: &'static str,
    /// The name that it is created with.
    pub name: &'static str,
    /// Human-readable description.
    pub description: &'static str,
    /// Level that it grants for everything.
    level: &'static str,
}

/// All built-in policies.
pub const BUILTIN_POLICIES: [BuiltinPolicy; 2] = [
    BuiltinPolicy {
        id: GLOBAL_MANAGEMENT_ID,
        name: "global-management",
        description: "A built-in policy that grants read and write access to all Consul features",
        level: "write",
    },
    BuiltinPolicy {
        id: GLOBAL_READ_ONLY_ID,
        name: "builtin/global-read-only",
        description: "A built-in policy that grants read-only access to all Consul features",
        level: "read",
    },
];

impl BuiltinPolicy {
    /// Returns the built-in policy with this ID.
    pub fn with_id(id: &str) -> Option<&'static BuiltinPolicy> {
        BUILTIN_POLICIES.iter().find(|policy| policy.id == id)
    }

    /// Returns the policy's rules.
    pub fn rules(&self) -> String {
        RULES.replace('%', self.level)
    }

    /// Returns the policy as it is first stored.
    pub fn policy(&self) -> AclPolicy {
        let mut policy = AclPolicy {
            id: self.id.into(),
            name: self.name.into(),
            description: self.description.into(),
            rules: self.rules(),
            ..Default::default()
        };
        policy.set_hash();
        policy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_match_consul_byte_for_byte() {
        let write = BUILTIN_POLICIES[0].rules();
        assert!(write.starts_with("\nacl = \"write\"\nagent_prefix \"\" {\n\tpolicy = \"write\"\n}\nevent_prefix"));
        assert!(write.contains("\nkeyring = \"write\"\nnode_prefix"));
        assert!(write.contains("\noperator = \"write\"\nmesh = \"write\"\npeering = \"write\"\nquery_prefix"));
        assert!(write.ends_with(
            "{\n\tpolicy = \"write\"\n\tintentions = \"write\"\n}\nsession_prefix \"\" {\n\tpolicy = \"write\"\n}"
        ));
        assert_eq!(BUILTIN_POLICIES[1].rules(), write.replace("write", "read"));
    }
}
