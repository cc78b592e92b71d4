//! ARNs of IAM roles, users and sessions, such as `arn:aws:sts::1234:assumed-role/name/session`.

use super::UnrecognizedArn;

/// A parsed ARN.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Arn {
    partition: String,
    service: String,
    account: String,
    /// `role`, `user`, `assumed-role`.
    kind: String,
    /// The path between the kind and the name, without leading or trailing slashes.
    pub(super) path: String,
    /// Name of the role or user.
    pub(super) name: String,
}

impl Arn {
    /// Parses an ARN.
    ///
    /// # Errors
    /// Returns an error unless it identifies a role, a user or an assumed-role session.
    pub(super) fn parse(text: &str) -> Result<Arn, UnrecognizedArn> {
        let unrecognized = || UnrecognizedArn { arn: text.to_owned() };
        let parts: Vec<&str> = text.splitn(6, ':').collect();
        let &["arn", partition, service, "", account, resource] = parts.as_slice() else {
            return Err(unrecognized());
        };
        let owned = |text: &str| text.to_owned();
        let parts: Vec<&str> = resource.split('/').collect();
        let (kind, path, name) = match (service, parts.as_slice()) {
            ("iam", &[kind @ ("role" | "user"), ref path @ .., name]) => (kind, path.join("/"), name),
            ("sts", &["assumed-role", name, _]) => ("assumed-role", String::new(), name),
            _ => return Err(unrecognized()),
        };
        if account.is_empty() || partition.is_empty() || name.is_empty() {
            return Err(unrecognized());
        }
        Ok(Arn {
            partition: owned(partition),
            service: owned(service),
            account: owned(account),
            kind: owned(kind),
            path,
            name: owned(name),
        })
    }

    /// Returns the ARN of the role or user without its path. A session maps to its role.
    pub(super) fn canonical(&self) -> String {
        let kind = if self.kind == "assumed-role" { "role" } else { &self.kind };
        format!("arn:{}:iam::{}:{kind}/{}", self.partition, self.account, self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn canonical_arn_maps_session_to_role_and_drops_path() {
        let cases = [
            ("arn:aws:sts::1234:assumed-role/my-role/session", "arn:aws:iam::1234:role/my-role", ""),
            ("arn:aws:iam::1234:role/some/path/my-role", "arn:aws:iam::1234:role/my-role", "some/path"),
            ("arn:aws-cn:iam::1234:user/me", "arn:aws-cn:iam::1234:user/me", ""),
        ];
        for (text, canonical, path) in cases {
            let arn = Arn::parse(text).expect("an ARN");
            assert_eq!((arn.canonical().as_str(), arn.path.as_str()), (canonical, path));
        }
        for bad in [
            "",
            "arn",
            "arn:aws:iam::1234:root",
            "arn:aws:sts::1234:assumed-role/my-role",
            "arn:aws:sts::1234:role/x",
            "arn:aws:iam::1234:group/x",
            "arn:aws:iam:eu:1234:user/x",
            "arn:aws:iam::1234:user/",
            "arn:aws:iam:::user/x",
        ] {
            assert!(Arn::parse(bad).is_err(), "{bad}");
        }
    }
}
