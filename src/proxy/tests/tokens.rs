//! Tests for intentions that require JWTs.

use super::http::{pair, send_request};
use super::*;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jwt::{Signer, now};
use serde_json::{Value, json};
use tribune_mesh::entries::JwtProvider;
use tribune_mesh::entries::certificates::{Forwarding, KeySet, LocalKeys};
use tribune_mesh::entries::intentions::{Claim, JwtRequirement, JwtSource};

#[allow(dead_code)]
#[path = "../../../tests/it/support/jwt.rs"]
mod jwt;

fn provider(signer: &Signer) -> Arc<JwtProvider> {
    let jwks = STANDARD.encode(json!({"keys": [signer.jwk()]}).to_string());
    let local = Some(LocalKeys { jwks, ..LocalKeys::default() });
    Arc::new(JwtProvider {
        name: "okta".into(),
        issuer: "me".into(),
        json_web_key_set: Some(KeySet { local, remote: None }),
        forwarding: Some(Forwarding { header_name: "x-claims".into(), pad_forward_payload_header: true }),
        ..JwtProvider::default()
    })
}

fn jwt_requirement(claims: &[(&str, &str)]) -> JwtRequirement {
    let claim = |(path, value): &(&str, &str)| Claim {
        path: path.split('.').map(str::to_owned).collect(),
        value: (*value).to_owned(),
    };
    let verify_claims = claims.iter().map(claim).collect();
    JwtRequirement { providers: vec![JwtSource { name: "okta".into(), verify_claims }] }
}

/// Requires a token from `web` for every path, and an admin claim for `/admin`.
fn rules(signer: &Signer) -> Accept {
    let permission = |action, path: &str| Permission {
        action,
        matches: RequestMatch { path: PathMatch::Prefix(path.into()), ..RequestMatch::default() },
    };
    let rules = JwtRules {
        providers: vec![provider(signer)],
        required: Some(jwt_requirement(&[])),
        permissions: vec![
            (permission(Action::Allow, "/admin"), Some(jwt_requirement(&[("perms.role", "admin")]))),
            (permission(Action::Deny, "/admin"), None),
        ],
        fallback: Some(Action::Allow),
    };
    let rules = vec![rule(Some("web"), Verdict::Jwt(Arc::new(rules)))];
    Accept::Mesh(Arc::new(Rules { rules, default: Action::Deny }))
}

#[tokio::test]
async fn requests_need_a_jwt_with_the_required_claims() {
    let signer = Signer::new();
    let (web, _db) = pair(Protocol::Http, rules(&signer)).await;
    let address = web.address("db").await;
    let send = async |path: &str, token: Option<String>| {
        let header = token.map(|token| format!("\r\nauthorization: Bearer {token}")).unwrap_or_default();
        send_request(address, &format!("GET {path} HTTP/1.1\r\nx-claims: forged{header}"), "").await
    };
    let token = |more: Value| {
        let mut claims = json!({"iss": "me", "exp": now() + 60});
        claims.as_object_mut().expect("an object").extend(more.as_object().cloned().expect("an object"));
        Some(signer.token(&claims))
    };
    let without = send("/users", None).await;
    assert!(without.starts_with("HTTP/1.1 401") && without.contains("www-authenticate: Bearer"), "{without}");
    let forged = Signer::new().token(&json!({"iss": "me", "exp": now() + 60}));
    for bad in [Some(forged), token(json!({"exp": now() - 60})), token(json!({"iss": "you"})), Some("x".repeat(20_000))]
    {
        assert!(send("/users", bad).await.starts_with("HTTP/1.1 401"));
    }
    let good = send("/users", token(json!({"sub": "bob"}))).await;
    assert!(good.contains("db: GET /users\n") && good.contains("x-claims: ey"), "{good}");
    assert!(!good.contains("authorization") && !good.contains("forged"), "{good}");
    assert!(send("/admin", token(json!({"perms": {"role": "user"}}))).await.starts_with("HTTP/1.1 403"));
    for role in [json!("admin"), json!(["user", "admin"])] {
        assert!(send("/admin", token(json!({"perms": {"role": role}}))).await.contains("db: GET /admin\n"));
    }
}

#[tokio::test]
async fn forged_identity_headers_do_not_satisfy_a_permission() {
    let signer = Signer::new();
    let allow = |name: &str, value: &str| {
        let value = ValueMatch::Contains(value.into());
        let headers = vec![FieldMatch { name: name.into(), value, ignore_case: false, invert: false }];
        (Permission { action: Action::Allow, matches: RequestMatch { headers, ..RequestMatch::default() } }, None)
    };
    let permissions = ["x-claims", "x-forwarded-client-cert", "x-other"].map(|name| allow(name, "forged")).into();
    let rules =
        JwtRules { providers: vec![provider(&signer)], required: None, permissions, fallback: Some(Action::Deny) };
    let rules = vec![rule(Some("web"), Verdict::Jwt(Arc::new(rules)))];
    let (web, _db) = pair(Protocol::Http, Accept::Mesh(Arc::new(Rules { rules, default: Action::Deny }))).await;
    for (name, status) in [("x-claims", 403), ("x-forwarded-client-cert", 403), ("x-other", 200)] {
        let response = send_request(web.address("db").await, &format!("GET / HTTP/1.1\r\n{name}: forged"), "").await;
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{name}: {response}");
    }
}
