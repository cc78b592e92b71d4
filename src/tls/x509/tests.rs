//! Tests that issued certificates verify and round-trip through the parser.

use super::*;
use crate::verify::verify_role;
use crate::{Certificate, pem};
use std::net::IpAddr;
use std::sync::Arc;
use x509_parser::prelude::{FromDer, X509Certificate};

const NOW: i64 = 1_796_000_000;

fn now() -> i64 {
    chrono::Utc::now().timestamp()
}

fn new_ca() -> (Vec<u8>, Key) {
    let (key, _) = Key::generate().expect("a key");
    let request =
        Request { common_name: "Test CA".into(), ..Request::new(Usage::Authority(None), now() - 60, now() + 3600) };
    (request.self_signed(&key).expect("a certificate"), key)
}

#[test]
fn leaf_round_trips() {
    let (ca, key) = new_ca();
    let issuer = Issuer::new(&ca, key).expect("a CA");
    let (leaf_key, _) = Key::generate().expect("a key");
    let request = Request {
        common_name: "server.dc1.consul".into(),
        dns: vec!["server.dc1.consul".into(), "localhost".into()],
        ips: vec![IpAddr::from([127, 0, 0, 1])],
        uris: vec!["spiffe://x/agent".into()],
        ..Request::new(Usage::Server, NOW, NOW + 100)
    };
    let leaf = issuer.issue(&request, leaf_key.public()).expect("a certificate");
    let (parsed, parent) =
        (ParsedCert::from_der(&leaf).expect("a certificate"), ParsedCert::from_der(&ca).expect("a certificate"));
    assert_eq!((parsed.not_before, parsed.not_after), (NOW, NOW + 100));
    assert_eq!(parsed.dns(), ["server.dc1.consul", "localhost"]);
    assert_eq!(parsed.uris(), ["spiffe://x/agent"]);
    assert_eq!(parsed.issuer, parent.subject);
    assert_eq!(parsed.key_id, Some(leaf_key.id().as_slice()));
    assert_eq!((parsed.issuer_key_id, parsed.issuer_key_id_hex()), (parent.key_id, parent.key_id_hex()));
    assert_eq!(parsed.public, leaf_key.public());
}

#[test]
fn chains_verify_and_roles_are_distinguished() {
    let (ca, key) = new_ca();
    let issuer = Issuer::new(&ca, key).expect("a CA");
    let (leaf_key, _) = Key::generate().expect("a key");
    let leaf = |name: &str, usage, until| {
        let request =
            Request { common_name: name.into(), dns: vec![name.into()], ..Request::new(usage, now() - 60, until) };
        vec![Certificate::from(issuer.issue(&request, leaf_key.public()).expect("a certificate"))]
    };
    let roots = Arc::new(pem::store(&[Certificate::from(ca)]));
    let server_name = "server.dc1.consul";
    let later = now() + 3600;
    verify_role(&leaf(server_name, Usage::Server, later), &roots, server_name).expect("a valid chain");
    verify_role(&leaf(server_name, Usage::Unspecified, later), &roots, server_name).expect("a valid chain");
    let failures = [
        (
            leaf("client.dc1.consul", Usage::Client, later),
            "x509: certificate is valid for client.dc1.consul, not server.dc1.consul",
        ),
        (
            leaf("server.dc2.consul", Usage::Server, later),
            "x509: certificate is valid for server.dc2.consul, not server.dc1.consul",
        ),
        (leaf(server_name, Usage::Server, now() - 1), "x509: certificate has expired or is not yet valid"),
        (Vec::new(), "tls: client didn't provide a certificate"),
    ];
    for (chain, text) in failures {
        assert_eq!(verify_role(&chain, &roots, server_name).expect_err(text).to_string(), text);
    }
    let untrusted_roots = Arc::new(pem::store(&[Certificate::from(new_ca().0)]));
    let error = verify_role(&leaf(server_name, Usage::Server, later), &untrusted_roots, server_name);
    assert_eq!(error.expect_err("another CA").to_string(), "x509: certificate signed by unknown authority");
}

#[test]
fn name_constraint_violation_has_go_message() {
    let (key, _) = Key::generate().expect("a key");
    let base = |usage| Request::new(usage, now() - 60, now() + 3600);
    let request =
        Request { common_name: "CA".into(), permitted: vec!["a.test".into()], ..base(Usage::Authority(None)) };
    let ca = request.self_signed(&key).expect("a certificate");
    let request = Request { dns: vec!["b.test".into()], ..base(Usage::Server) };
    let leaf = Issuer::new(&ca, key.clone()).expect("a CA").issue(&request, key.public()).expect("a certificate");
    let roots = Arc::new(pem::store(&[ca.into()]));
    let error = verify_role(&[leaf.into()], &roots, "b.test").expect_err("outside the constraint").to_string();
    assert!(error.contains("is not authorized to sign for this name"), "{error}");
}

#[test]
fn keys_round_trip_and_must_match_certificate() {
    let (ca, key) = new_ca();
    let (other, text) = Key::generate().expect("a key");
    assert!(text.starts_with("-----BEGIN EC PRIVATE KEY-----\n"));
    assert_eq!(Key::from_pem(text.as_bytes()).expect("a key").public(), other.public());
    let error = Issuer::new(&ca, other).map(drop).expect_err("another key");
    assert_eq!(error.to_string(), "x509: provided PrivateKey doesn't match parent's PublicKey");
    assert!(Issuer::new(&ca, key).is_ok());
    let certificate = encode_pem("CERTIFICATE", &ca);
    let error = Key::from_pem(certificate.as_bytes()).map(drop).expect_err("no key");
    assert_eq!(error.to_string(), "unknown PEM block type for signing key: CERTIFICATE");
}

#[test]
fn truncated_certificates_are_rejected() {
    let (ca, _) = new_ca();
    for end in 0..ca.len() {
        assert!(ParsedCert::from_der(&ca[..end]).is_err(), "truncated at {end}");
    }
}

/// The value of a SAN extension with these URIs.
pub(super) fn uri_names(uris: &[&[u8]]) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|writer| {
            for uri in uris {
                writer.next().write_tagged_implicit(yasna::Tag::context(6), |writer| writer.write_bytes(uri));
            }
        });
    })
}

/// Parameters with one SAN extension for each of these values.
pub(super) fn with_alternative_names(extensions: &[Vec<u8>]) -> rcgen::CertificateParams {
    let mut params = rcgen::CertificateParams::default();
    let extension = |value: &Vec<u8>| rcgen::CustomExtension::from_oid_content(&[2, 5, 29, 17], value.clone());
    params.custom_extensions = extensions.iter().map(extension).collect();
    params
}

/// SAN extensions in which a lenient parser finds exactly one of two URIs.
pub(super) fn ambiguous_names() -> [Vec<Vec<u8>>; 3] {
    let (web, db) = (b"spiffe://a/web", b"spiffe://a/db");
    let mut truncated = uri_names(&[web, db]);
    let length = truncated.len() - db.len() - 1;
    truncated[length] += 1;
    [vec![uri_names(&[web, b"spiffe://a/db\xff"])], vec![truncated], vec![uri_names(&[web]), uri_names(&[db])]]
}

#[test]
fn a_peer_has_exactly_one_uri() {
    let (key, _) = Key::generate().expect("a key");
    let uri_of = |extensions: &[Vec<u8>]| {
        peer_uri(with_alternative_names(extensions).self_signed(&key).expect("a certificate").der())
    };
    assert_eq!(uri_of(&[uri_names(&[b"spiffe://a/web"])]).as_deref(), Ok("spiffe://a/web"));
    assert_eq!(uri_of(&[uri_names(&[])]), Err(PeerUriError::Count(0)));
    assert_eq!(uri_of(&[uri_names(&[b"spiffe://a/web", b"spiffe://a/db"])]), Err(PeerUriError::Count(2)));
    for extensions in ambiguous_names() {
        assert_eq!(uri_of(&extensions), Err(PeerUriError::Malformed), "{extensions:?}");
    }
    // webpki ignores everything after a name with an unexpected tag, here a constructed [2].
    let mut hidden = uri_names(&[b"spiffe://a/web", b"x", b"spiffe://a/db"]);
    hidden[4 + b"spiffe://a/web".len()] = 0xa2;
    assert_eq!(uri_of(&[hidden]), Err(PeerUriError::Malformed));
}

#[test]
fn existing_cas_sign_and_are_cross_signed_with_byte_identical_names() {
    // Created by Consul and OpenSSL for this test: certificate, key, key type.
    let existing = [
        (include_str!("testdata/consul.pem"), include_str!("testdata/consul-key.pem"), Some(("ec", 256))),
        // The subject repeats DC and OU.
        (include_str!("testdata/rsa-pkcs1.pem"), include_str!("testdata/rsa-pkcs1-key.pem"), Some(("rsa", 2048))),
        // The subject has a multi-valued RDN.
        (include_str!("testdata/p384-sec1.pem"), include_str!("testdata/p384-sec1-key.pem"), Some(("ec", 384))),
        // There is no subject key identifier.
        (include_str!("testdata/ed25519-pkcs8.pem"), include_str!("testdata/ed25519-pkcs8-key.pem"), None),
    ];
    let (old_root, old_key) = new_ca();
    let old = Issuer::new(&old_root, old_key).expect("a CA");
    let trusting = |root: &[u8]| Arc::new(pem::store(&[Certificate::from(root.to_vec())]));
    for (certificate, key, kind) in existing {
        let root = pem::certificates(certificate.as_bytes()).expect("PEM").remove(0);
        let (parent, key) =
            (ParsedCert::from_der(&root).expect("a certificate"), Key::from_pem(key.as_bytes()).expect("a key"));
        assert_eq!(parent.key_kind(), kind);
        let request = Request { dns: vec!["web".into()], ..Request::new(Usage::Mesh, now() - 60, now() + 3600) };
        let csr = Csr::from_pem(&Csr::make(&key, &request).expect("a CSR")).expect("a valid CSR");
        assert_eq!(csr.public(), parent.public);

        let (leaf_key, _) = Key::generate().expect("a key");
        let leaf = Issuer::new(&root, key).expect("a CA").issue(&request, leaf_key.public()).expect("a leaf");
        let parsed = ParsedCert::from_der(&leaf).expect("a certificate");
        assert_eq!((parsed.issuer, parsed.issuer_key_id), (parent.subject, parent.key_id));

        let request = Request {
            raw_subject: Some(parent.subject.to_vec()),
            ..Request::new(Usage::Authority(None), now() - 60, now() + 3600)
        };
        let cross = old.issue(&request, parent.public).expect("a cross-signed certificate");
        let parsed = ParsedCert::from_der(&cross).expect("a certificate");
        assert_eq!((parsed.subject, parsed.public), (parent.subject, parent.public));

        let chain = [Certificate::from(leaf), Certificate::from(cross)];
        verify_role(&chain[..1], &trusting(&root), "web").expect("a valid chain");
        verify_role(&chain, &trusting(&old_root), "web").expect("a valid chain");
    }
}

#[test]
fn certificates_have_the_extensions_of_their_usage() {
    const CLIENT_AUTH: &[u8] = &[6, 8, 0x2b, 6, 1, 5, 5, 7, 3, 2];
    const SERVER_AUTH: &[u8] = &[6, 8, 0x2b, 6, 1, 5, 5, 7, 3, 1];
    let (key, _) = Key::generate().expect("a key");
    // The last arc of the OID, whether the extension is critical, and its value.
    let extensions = |request: Request| {
        let der = Request { uris: vec!["a:b".into()], ..request }.self_signed(&key).expect("a certificate");
        let (_, certificate) = X509Certificate::from_der(&der).expect("a certificate");
        let all = certificate.extensions().iter();
        let mut all: Vec<_> = all.map(|one| (one.oid.as_bytes()[2], one.critical, one.value.to_vec())).collect();
        all.sort();
        all
    };
    let subject_id = (14, false, [b"\x04\x20".as_slice(), &key.id()].concat());
    let authority_id = (35, false, [b"\x30\x22\x80\x20".as_slice(), &key.id()].concat());
    let names = |critical| (17, critical, uri_names(&[b"a:b"]));
    let leaf = [
        subject_id.clone(),
        (15, true, vec![3, 2, 3, 0xb8]),
        names(true),
        (19, true, vec![0x30, 0]),
        authority_id.clone(),
        (37, false, sequence::join(&[CLIENT_AUTH, SERVER_AUTH])),
    ];
    assert_eq!(extensions(Request::new(Usage::Mesh, NOW, NOW)), leaf);
    let ca = [
        subject_id,
        (15, true, vec![3, 2, 1, 0x86]),
        names(false),
        (19, true, vec![0x30, 6, 1, 1, 0xff, 2, 1, 0]),
        (30, true, vec![0x30, 7, 0xa0, 5, 0x30, 3, 0x82, 1, b'x']),
        authority_id,
    ];
    let request = Request { permitted: vec!["x".into()], ..Request::new(Usage::Authority(Some(0)), NOW, NOW) };
    assert_eq!(extensions(Request { common_name: "CA".into(), ..request.clone() }), ca);
    let raw_subject = Some(ParsedCert::from_der(&new_ca().0).expect("a certificate").subject.to_vec());
    assert_eq!(extensions(Request { raw_subject, ..request }), ca);
}

#[test]
fn unusual_names_and_dates_do_not_panic_the_encoder() {
    let (key, _) = Key::generate().expect("a key");
    let base = || Request::new(Usage::Authority(None), NOW, NOW);
    for character in (0..=u8::MAX).map(char::from) {
        Request { common_name: character.into(), ..base() }.self_signed(&key).expect("a certificate");
    }
    for not_after in [-62_167_219_200, 0, 2_524_607_999, 2_524_608_000, 253_402_300_799] {
        let der = Request { not_after, ..base() }.self_signed(&key).expect("a certificate");
        assert_eq!(ParsedCert::from_der(&der).expect("a certificate").not_after, not_after);
    }
    let invalid = [
        Request { dns: vec!["bücher.test".into()], ..base() },
        Request { uris: vec!["spiffe://bücher".into()], ..base() },
        Request { permitted: vec!["bücher.test".into()], ..base() },
        Request { not_after: 253_402_300_800, ..base() },
        Request { not_after: -62_167_219_201, ..base() },
        Request { not_before: i64::MIN, ..base() },
    ];
    for request in invalid {
        assert!(request.self_signed(&key).is_err(), "{request:?}");
    }
}
