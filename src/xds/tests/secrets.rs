//! Tests for secrets and certificate validation.

use super::*;
use crate::encode::encode;
use crate::resources::Kind;
use crate::secrets::{secrets, towards};

#[test]
fn a_root_vouches_for_its_own_trust_domain_alone() {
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
    for (place, name) in ["td", "west"].into_iter().enumerate() {
        assert_eq!(domains[place]["name"], name);
        assert_eq!(domains[place]["trust_bundle"]["inline_string"], format!("root of {name}\n"));
    }
}

#[test]
fn who_may_be_nobody_is_not_everybody() {
    let socket = towards(&Peer { sni: "db".into(), ids: Vec::new() });
    let context = &socket["typed_config"]["common_tls_context"]["combined_validation_context"];
    let demands = &context["default_validation_context"]["match_typed_subject_alt_names"];
    assert_eq!(demands.as_array().map(Vec::len), Some(1), "{demands}");
}
