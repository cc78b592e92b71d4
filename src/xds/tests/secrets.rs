//! Tests for secrets and certificate validation.

use super::*;
use crate::encode::encode;
use crate::resources::Kind;
use crate::secrets::{secrets, upstream_mtls};

#[test]
fn root_is_trusted_only_for_its_own_trust_domain() {
    let roots = |domains: &[&str]| {
        let all = domains.iter().map(|domain| ((*domain).to_owned(), vec![format!("root of {domain}\n")])).collect();
        let identity = Identity { chain: "C".into(), key: "K".into(), roots: all };
        let [_, (_, secret)] = secrets(None, &identity);
        encode(Kind::Secret.message(), &secret).expect("a message");
        secret["validation_context"].clone()
    };
    assert_eq!(roots(&["td"])["trusted_ca"]["inline_string"], "root of td\n");
    let several = roots(&["td", "west"]);
    assert!(several["trusted_ca"].is_null(), "a shared bundle would trust every root for every domain");
    let domains = &several["custom_validator_config"]["typed_config"]["trust_domains"];
    for (index, name) in ["td", "west"].into_iter().enumerate() {
        assert_eq!(domains[index]["name"], name);
        assert_eq!(domains[index]["trust_bundle"]["inline_string"], format!("root of {name}\n"));
    }
}

#[test]
fn empty_identity_list_matches_no_certificate() {
    let socket = upstream_mtls(&Peer { sni: "db".into(), ids: Vec::new() });
    let context = &socket["typed_config"]["common_tls_context"]["combined_validation_context"];
    let matchers = &context["default_validation_context"]["match_typed_subject_alt_names"];
    assert_eq!(matchers.as_array().map(Vec::len), Some(1), "{matchers}");
}
