//! Tests of JWT validation with locally signed tokens.

use super::keys::Key;
use super::sources::KeySet;
use super::*;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{self as sig, EcdsaKeyPair, KeyPair};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

/// An ES256 signing key.
struct Signer(EcdsaKeyPair);

impl Signer {
    fn new() -> Signer {
        let (algorithm, random) = (&sig::ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
        let document = EcdsaKeyPair::generate_pkcs8(algorithm, &random).expect("a key");
        Signer(EcdsaKeyPair::from_pkcs8(algorithm, document.as_ref(), &random).expect("a key"))
    }

    fn pem(&self) -> String {
        // The SubjectPublicKeyInfo of a P-256 key is a fixed prefix followed by the point.
        const HEAD: &str = "3059301306072a8648ce3d020106082a8648ce3d030107034200";
        let head: Vec<u8> =
            (0..HEAD.len() / 2).map(|at| u8::from_str_radix(&HEAD[at * 2..at * 2 + 2], 16).expect("hex")).collect();
        let spki = [&head, self.0.public_key().as_ref()].concat();
        let text = base64::engine::general_purpose::STANDARD.encode(spki);
        format!("-----BEGIN PUBLIC KEY-----\n{text}\n-----END PUBLIC KEY-----\n")
    }

    fn jwk(&self, id: &str) -> Value {
        let point = self.0.public_key().as_ref();
        let part = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        json!({"kty": "EC", "crv": "P-256", "use": "sig", "kid": id, "x": part(&point[1..33]), "y": part(&point[33..])})
    }

    fn sign(&self, header: Value, claims: &Value) -> String {
        let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
        let signed = format!("{}.{}", part(&header), part(claims));
        let signature = self.0.sign(&SystemRandom::new(), signed.as_bytes()).expect("signs");
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    fn token(&self, claims: &Value) -> String {
        self.sign(json!({"alg": "ES256", "kid": "k1"}), claims)
    }
}

fn validator(config: Value) -> Result<Validator, ConfigError> {
    Validator::new(&serde_json::from_value(config).expect("an object"))
}

fn static_key_validator(signer: &Signer) -> Validator {
    validator(json!({
        "JWTValidationPubKeys": [signer.pem()],
        "JWTSupportedAlgs": ["ES256"],
        "BoundIssuer": "me",
        "BoundAudiences": ["a"],
        "ClaimMappings": {"sub": "user", "/nested/name": "name"},
        "ListClaimMappings": {"groups": "groups"},
    }))
    .expect("valid")
}

const NOW: i64 = 1_700_000_000;

#[tokio::test]
async fn token_with_audience_requires_bound_audiences() {
    let signer = Signer::new();
    let config = json!({"JWTValidationPubKeys": [signer.pem()], "JWTSupportedAlgs": ["ES256"]});
    let validator = validator(config).expect("valid");
    for (audience, accepted) in [(json!("other"), false), (json!(["other"]), false), (json!([]), true)] {
        let result = validator.validate_at(&signer.token(&json!({"aud": audience, "exp": NOW + 60})), NOW).await;
        assert_eq!(result.is_ok(), accepted, "{audience}");
    }
    assert!(validator.validate_at(&signer.token(&json!({"exp": NOW + 60})), NOW).await.is_ok());
}

#[tokio::test]
async fn token_signed_by_known_key_yields_identity() {
    let signer = Signer::new();
    let validator = static_key_validator(&signer);
    let claims = json!({"iss": "me", "aud": ["a", "b"], "exp": NOW + 60, "sub": "Bob", "groups": ["x", "y"],
        "nested": {"name": "n"}});
    let identity = validator.validate_at(&signer.token(&claims), NOW).await.expect("accepted");
    assert_eq!(identity.variables["value.user"], "Bob");
    assert_eq!(identity.variables["value.name"], "n");
    assert_eq!(identity.fields.matches("value.user == Bob and x in list.groups"), Ok(true));
    let empty_identity = validator.empty_identity();
    assert_eq!(empty_identity.variables.keys().collect::<Vec<_>>(), ["value.name", "value.user"]);
}

#[tokio::test]
async fn selectors_do_not_see_absent_or_null_claims() {
    // Selector, result without the claim, result with an empty claim. Recorded from Consul 1.8.7,
    // except for `matches` without the claim, which Consul takes as true.
    let cases = [
        (r#""user" in value"#, false, true),
        (r#""user" not in value"#, true, false),
        (r#""groups" in list"#, false, true),
        (r#""groups" not in list"#, true, false),
        (r#"value.user == """#, false, true),
        (r#"value.user != """#, true, false),
        (r#"value.user != "a""#, true, true),
        (r#"value.user matches "^a$""#, false, false),
        (r#"value.user matches ".*""#, false, true),
        (r#"value.user not matches "^a$""#, true, true),
        (r#""a" in list.groups"#, false, false),
        (r#""a" not in list.groups"#, true, true),
        ("list.groups is empty", true, true),
        ("list.groups is not empty", false, false),
        ("value is empty", true, false),
    ];
    let signer = Signer::new();
    let validator = static_key_validator(&signer);
    for (mut claims, is_present) in
        [(json!({}), false), (json!({"sub": null, "groups": null}), false), (json!({"sub": "", "groups": []}), true)]
    {
        (claims["iss"], claims["aud"], claims["exp"]) = (json!("me"), json!("a"), json!(NOW + 60));
        let identity = validator.validate_at(&signer.token(&claims), NOW).await.expect("accepted");
        assert_eq!(identity.variables["value.user"], "");
        for (selector, absent, empty) in cases {
            let expected = if is_present { empty } else { absent };
            assert_eq!(identity.fields.matches(selector), Ok(expected), "{selector} on {claims}");
        }
    }
}

#[tokio::test]
async fn invalid_tokens_are_rejected_with_reason() {
    let (signer, other) = (Signer::new(), Signer::new());
    let validator = static_key_validator(&signer);
    let good = json!({"iss": "me", "aud": "a", "exp": NOW + 60});
    let with = |key: &str, value: Value| {
        let mut claims = good.clone();
        claims[key] = value;
        claims
    };
    let es = |claims: &Value| signer.token(claims);
    let mut tampered = es(&good);
    tampered.replace_range(tampered.len() - 4.., "AAAA");
    let none = format!("{}.{}.", URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#), URL_SAFE_NO_PAD.encode(good.to_string()));
    let cases = [
        (other.token(&good), "no known key successfully validated"),
        (tampered, "no known key successfully validated"),
        (none, "unsupported algorithm, expected [\"ES256\"] got \"none\""),
        (signer.sign(json!({"alg": "HS256"}), &good), "unsupported algorithm"),
        (signer.sign(json!({"alg": "ES256", "crit": ["x"]}), &good), "critical"),
        (es(&with("iss", json!("you"))), "invalid issuer"),
        (es(&with("aud", json!("z"))), "bound audience"),
        (es(&with("exp", json!(NOW - 61))), "expired"),
        (es(&with("nbf", json!(NOW + 61))), "not valid yet"),
        (es(&json!({"iss": "me", "aud": "a"})), "no issue time"),
        (es(&with("sub", json!({"a": 1}))), "error converting claim 'sub'"),
        ("a.b".to_owned(), "three parts"),
        ("a.b.c.d".to_owned(), "three parts"),
        ("!.b.c".to_owned(), "base64url"),
        (String::new(), "three parts"),
    ];
    for (token, reason) in cases {
        let error = validator.validate_at(&token, NOW).await.expect_err(reason);
        assert!(error.to_string().contains(reason), "{error}");
    }
}

#[test]
fn invalid_configs_are_rejected_with_consul_messages() {
    let pem = Signer::new().pem();
    let cases = [
        (
            json!({}),
            "exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' must be set for type \"jwt\"",
        ),
        (
            json!({"JWTValidationPubKeys": [pem], "JWKSURL": "http://x"}),
            "exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' must be set for type \"jwt\"",
        ),
        (json!({"JWTValidationPubKeys": [pem], "JWTSupportedAlgs": ["x"]}), "Invalid supported algorithm: x"),
        (
            json!({"JWTValidationPubKeys": [pem], "JWTSupportedAlgs": ["ES512"]}),
            "JWTSupportedAlgs contains only ES512, but P-521 signatures are not supported",
        ),
        (
            json!({"JWTValidationPubKeys": [pem], "JWKSCACert": "x"}),
            "'JWKSCACert' should not be set unless 'JWKSURL' is set",
        ),
        (
            json!({"JWTValidationPubKeys": [pem], "OIDCClientID": "x"}),
            "'OIDCClientID' must not be set for type \"jwt\"",
        ),
        (
            json!({"JWTValidationPubKeys": [pem], "ClaimMappings": {"a": "x", "b": "x"}}),
            "ClaimMappings contains multiple mappings for key \"x\"",
        ),
        (
            json!({"JWTValidationPubKeys": [pem], "Nope": 1}),
            "error decoding config: 1 error(s) decoding:\n\n* '' has invalid keys: Nope",
        ),
        (
            json!({"JWTValidationPubKeys": ["x"]}),
            "error parsing public key: the PEM text holds no RSA, P-256 or P-384 public key",
        ),
    ];
    for (config, text) in cases {
        assert_eq!(validator(config).err().expect(text).to_string(), text);
    }
}

/// Starts an HTTP server that responds by path and counts requests.
async fn serve(handler: impl Fn(&str, &str) -> Option<String> + Send + Sync + 'static) -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let base = format!("http://{}", listener.local_addr().expect("an address"));
    let count = Arc::new(AtomicUsize::new(0));
    let (base_url, server_count) = (base.clone(), Arc::clone(&count));
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            server_count.fetch_add(1, Ordering::SeqCst);
            let mut request = vec![0; 4096];
            let length = stream.read(&mut request).await.unwrap_or(0);
            let line = String::from_utf8_lossy(&request[..length]).into_owned();
            let path = line.split(' ').nth(1).unwrap_or_default();
            let (status, body) = match handler(path, &base_url) {
                Some(body) => ("200 OK", body),
                None => ("404 Not Found", String::new()),
            };
            let text =
                format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len());
            let _ = stream.write_all(text.as_bytes()).await;
        }
    });
    (base, count)
}

#[tokio::test]
async fn jwks_is_cached_and_refetches_are_rate_limited() {
    let (signer, other) = (Signer::new(), Signer::new());
    let set = json!({"keys": [{"kty": "oct", "k": "x"}, {"kty": 1}, signer.jwk("k1")]}).to_string();
    let (base, count) = serve(move |path, _| (path == "/keys").then(|| set.clone())).await;
    let validator =
        validator(json!({"JWKSURL": format!("{base}/keys"), "JWTSupportedAlgs": ["ES256"]})).expect("valid");
    validator.check_sources().await.expect("readable");
    let claims = json!({"exp": NOW + 60});
    for _ in 0..3 {
        validator.validate_at(&signer.token(&claims), NOW).await.expect("accepted");
    }
    for header in [json!({"alg": "ES256", "kid": "new"}), json!({"alg": "ES256", "kid": "k1"})] {
        validator.validate_at(&other.sign(header, &claims), NOW).await.expect_err("an unknown key");
    }
    assert_eq!(count.load(Ordering::SeqCst), 1, "unknown keys must not trigger extra fetches");
}

#[tokio::test]
async fn oidc_discovery_locates_jwks_and_binds_issuer() {
    let signer = Signer::new();
    let set = json!({"keys": [signer.jwk("k1")]}).to_string();
    let (base, _) = serve(move |path, base_url| match path {
        "/.well-known/openid-configuration" => {
            Some(json!({"issuer": base_url, "jwks_uri": format!("{base_url}/certs")}).to_string())
        }
        "/certs" => Some(set.clone()),
        _ => None,
    })
    .await;
    let validator = validator(json!({"OIDCDiscoveryURL": base, "JWTSupportedAlgs": ["ES256"]})).expect("valid");
    let token = |issuer: &str| signer.token(&json!({"iss": issuer, "exp": NOW + 60}));
    validator.validate_at(&token(&base), NOW).await.expect("accepted");
    let error = validator.validate_at(&token("else"), NOW).await.expect_err("another issuer");
    assert!(error.to_string().contains("invalid issuer"), "{error}");
}

#[tokio::test]
async fn unreadable_key_source_is_reported_at_config_time() {
    let (base, _) = serve(|path, _| (path == "/text").then(|| "no JSON".to_owned())).await;
    for (config, text) in [
        (json!({"JWKSURL": format!("{base}/none")}), "error checking JWKSURL: GET"),
        (json!({"JWKSURL": format!("{base}/text")}), "error checking JWKSURL: failed to decode keys"),
        (json!({"OIDCDiscoveryURL": base}), "error checking OIDCDiscoveryURL: GET"),
    ] {
        let error = validator(config).expect("valid").check_sources().await.expect_err(text);
        assert!(error.to_string().starts_with(text), "{error}");
    }
}

#[tokio::test]
async fn issuer_checks_times_audience_and_signature() {
    let signer = Signer::new();
    let set = KeySource::Inline(json!({"keys": [signer.jwk("k1")]}).to_string().into_bytes());
    let issuer = Issuer::new(&set, "me", &["a".to_owned()], Duration::from_secs(30), 0).expect("an issuer");
    // Claims and the expected error.
    for (claims, expected_error) in [
        (json!({"iss": "me", "aud": ["x", "a"], "sub": "bob"}), ""),
        (json!({"iss": "me", "aud": "a", "exp": NOW - 29, "nbf": NOW + 29}), ""),
        (json!({"iss": "me", "aud": "a", "exp": NOW - 31}), "token is expired"),
        (json!({"iss": "me", "aud": "a", "nbf": NOW + 31}), "token not valid yet"),
        (json!({"iss": "you", "aud": "a"}), "invalid issuer"),
        (json!({"iss": "me", "aud": "b"}), "aud claim"),
    ] {
        match issuer.claims_at(&signer.token(&claims), NOW).await {
            Ok(found) => assert!(expected_error.is_empty() && Value::Object(found) == claims, "{claims}"),
            Err(reason) => {
                assert!(!expected_error.is_empty() && reason.to_string().contains(expected_error), "{claims}: {reason}")
            }
        }
    }
    let forged = issuer.claims_at(&Signer::new().token(&json!({"iss": "me", "aud": "a"})), NOW).await;
    assert!(matches!(forged, Err(TokenError::Signature(SignatureError::NoStaticKey))));
    let unsigned = signer.sign(json!({"alg": "none"}), &json!({"iss": "me", "aud": "a"}));
    assert!(issuer.claims_at(&unsigned, NOW).await.is_err());
    assert!(Issuer::new(&KeySource::Inline(b"{\"keys\":[]}".to_vec()), "", &[], Duration::ZERO, 0).is_err());
}

#[tokio::test]
async fn jwks_fetch_is_retried_as_configured() {
    let signer = Signer::new();
    let set = json!({"keys": [signer.jwk("k1")]}).to_string();
    for (attempts, expected) in [(0, false), (1, false), (2, true)] {
        let (base, request_count) = serve({
            let (set, requests_so_far) = (set.clone(), AtomicUsize::new(0));
            move |_, _| (requests_so_far.fetch_add(1, Ordering::SeqCst) >= 2).then(|| set.clone())
        })
        .await;
        let backoff = Duration::from_millis(1);
        let source = KeySource::Url {
            url: base,
            ca: String::new(),
            connect: Duration::ZERO,
            timeout: Duration::ZERO,
            cache_ttl: Duration::ZERO,
            retries: Retries { attempts, initial_backoff: backoff, max_backoff: backoff },
        };
        let issuer = Issuer::new(&source, "", &[], Duration::ZERO, 0).expect("an issuer");
        assert_eq!(issuer.refresh().await.is_ok(), expected, "{attempts}");
        assert_eq!(request_count.load(Ordering::SeqCst), attempts as usize + 1);
    }
}

#[test]
fn verified_token_cache_respects_size_limit() {
    let signer = Signer::new();
    let key = Key::from_pem(&signer.pem()).expect("a key");
    for cache_size in [0, 2] {
        let keys = KeySet::new(vec![key.clone()], cache_size);
        for user in 0..3 {
            let texts = [signer.token(&json!({"sub": user})), Signer::new().token(&json!({"sub": user}))];
            let tokens = texts.each_ref().map(|text| Token::parse(text).expect("a token"));
            assert_eq!(
                tokens.map(|token| [keys.verifies_token(&token), keys.verifies_token(&token)]),
                [[true; 2], [false; 2]]
            );
        }
        assert_eq!(keys.cached_tokens(), cache_size);
    }
}
