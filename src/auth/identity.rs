//! The identity of an authenticated caller: fields for selectors and variables for bind names.

use std::collections::BTreeMap;
use tribune_filter::{ExpressionError, Field, Filter, Filterable, Typed, kind_of};

/// A caller's identity, as verified by an auth method.
#[derive(Clone, Debug, PartialEq)]
pub struct Identity {
    /// Fields available to binding rule selectors.
    pub fields: Fields,
    /// Values for `${...}` interpolation, by name.
    pub variables: BTreeMap<String, String>,
}

/// The fields of an identity, by type of the auth method.
#[derive(Clone, Debug, PartialEq)]
pub enum Fields {
    /// Claims of a JWT.
    Jwt(JwtFields),
    /// A Kubernetes service account.
    Kubernetes(KubernetesFields),
    /// An AWS IAM principal.
    Aws(AwsFields),
}

/// Mapped claims. A claim that is absent or null has no key.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct JwtFields {
    /// `value.<name>`.
    pub value: BTreeMap<String, String>,
    /// `list.<name>`.
    pub list: BTreeMap<String, Vec<String>>,
}

/// Selector fields of the Kubernetes auth method.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct KubernetesFields {
    /// `serviceaccount`.
    pub service_account: ServiceAccount,
}

/// A Kubernetes service account.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServiceAccount {
    /// The account's namespace.
    pub namespace: String,
    /// The account's name, or the override from its service-name annotation.
    pub name: String,
    /// The account's UID.
    pub uid: String,
}

/// An IAM role or user.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AwsFields {
    /// Name of the role or user.
    pub entity_name: String,
    /// Unique id of the role or user.
    pub entity_id: String,
    /// AWS account ID.
    pub account_id: String,
    /// IAM path. Set only with `EnableIAMEntityDetails`.
    pub entity_path: String,
    /// The tags listed in `IAMEntityTags`. Set only with `EnableIAMEntityDetails`.
    pub entity_tags: BTreeMap<String, String>,
}

macro_rules! filterable {
    ($($row:ty { $($name:literal => $get:expr;)* })*) => {$(
        impl Filterable for $row {
            const FIELDS: &'static [Field<Self>] = &[$(Field {
                name: $name,
                kind: kind_of::<$row, _>($get),
                get: |row| {
                    let get: for<'a> fn(&'a $row) -> &'a _ = $get;
                    Typed::value(get(row))
                },
            }),*];
        }
    )*};
}

filterable! {
    JwtFields {
        "value" => |row| &row.value;
        "list" => |row| &row.list;
    }
    KubernetesFields {
        "serviceaccount" => |row| &row.service_account;
    }
    ServiceAccount {
        "namespace" => |row| &row.namespace;
        "name" => |row| &row.name;
        "uid" => |row| &row.uid;
    }
    AwsFields {
        "entity_name" => |row| &row.entity_name;
        "entity_id" => |row| &row.entity_id;
        "account_id" => |row| &row.account_id;
        "entity_path" => |row| &row.entity_path;
        "entity_tags" => |row| &row.entity_tags;
    }
}

impl Fields {
    /// Returns whether the selector matches. An empty selector always matches.
    ///
    /// # Errors
    /// Returns an error if the selector is invalid.
    pub fn matches(&self, selector: &str) -> Result<bool, ExpressionError> {
        match self {
            Fields::Jwt(row) => matches(row, selector),
            Fields::Kubernetes(row) => matches(row, selector),
            Fields::Aws(row) => matches(row, selector),
        }
    }
}

fn matches<T: Filterable>(row: &T, selector: &str) -> Result<bool, ExpressionError> {
    Ok(Filter::<T>::compile(selector)?.matches_strict(row))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_match_fields_of_each_auth_method() {
        let jwt = Fields::Jwt(JwtFields {
            value: BTreeMap::from([("user".to_owned(), "bob".to_owned())]),
            list: BTreeMap::from([("groups".to_owned(), vec!["dev".to_owned()])]),
        });
        let account = ServiceAccount { namespace: "default".into(), name: "web".into(), uid: "u".into() };
        let kubernetes = Fields::Kubernetes(KubernetesFields { service_account: account });
        let aws = Fields::Aws(AwsFields {
            entity_name: "r".into(),
            entity_tags: BTreeMap::from([("team".to_owned(), "a".to_owned())]),
            ..AwsFields::default()
        });
        let cases = [
            (&jwt, "", true),
            (&jwt, "value.user == bob", true),
            (&jwt, "value.user == eve", false),
            (&jwt, "\"dev\" in list.groups and value.user != eve", true),
            (&jwt, "value.other == bob", false),
            (&kubernetes, "serviceaccount.namespace==default and serviceaccount.name==web", true),
            (&kubernetes, "serviceaccount.uid != u", false),
            (&aws, "entity_name == r and entity_tags.team == a", true),
        ];
        for (fields, selector, expected) in cases {
            assert_eq!(fields.matches(selector), Ok(expected), "{selector}");
        }
        for (fields, selector) in [(&jwt, "nope == 1"), (&kubernetes, "serviceaccount.x == 1"), (&aws, "(")] {
            assert!(fields.matches(selector).is_err(), "{selector}");
        }
    }
}
