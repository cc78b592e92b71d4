//! Computes the request hash for consistent-hash load balancing.

use crate::cluster::hash_of;
use crate::matching::{header, parameter};
use crate::rng::mix;
use hyper::header::{COOKIE, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use std::net::IpAddr;
use tribune_mesh::proxy_state::{Balance, HashOn, HashPart, NewCookie};

/// Returns the hash of a request and, if one was generated, the affinity cookie to set.
pub fn request_hash(
    balance: &Balance,
    head: &Parts,
    from: Option<IpAddr>,
    random: impl Fn() -> u64,
) -> (Option<u64>, Option<HeaderValue>) {
    let Balance::Hash(parts) = balance else { return (None, None) };
    let (mut hash, mut new_cookie) = (None, None);
    for HashOn { part, terminal } in parts {
        let part_hash = match part {
            HashPart::Header(name) => {
                let name = HeaderName::from_bytes(name.as_bytes()).ok();
                name.and_then(|name| header(head, &name)).map(|value| hash_of(value.as_bytes()))
            }
            HashPart::Query(name) => parameter(&head.uri, name).map(|value| hash_of(value.as_bytes())),
            HashPart::SourceAddress => from.map(|address| hash_of(address.to_string().as_bytes())),
            HashPart::Cookie(name, new) => cookie(head, name).map(hash_of).or_else(|| {
                let value = format!("{:016x}", random());
                new_cookie = Some(affinity_cookie(name, &value, new.as_ref()?));
                Some(hash_of(value.as_bytes()))
            }),
        };
        if let Some(part_hash) = part_hash {
            hash = Some(mix(hash.unwrap_or(0) ^ part_hash));
            if *terminal {
                break;
            }
        }
    }
    (hash, new_cookie.flatten())
}

fn cookie<'a>(head: &'a Parts, name: &str) -> Option<&'a [u8]> {
    let all = head.headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
    let mut pairs = all.flat_map(|value| value.split(';')).filter_map(|pair| pair.trim().split_once('='));
    pairs.find(|(key, _)| *key == name).map(|(_, value)| value.trim_matches('"').as_bytes())
}

fn affinity_cookie(name: &str, value: &str, new: &NewCookie) -> Option<HeaderValue> {
    let path = if new.path.is_empty() { String::new() } else { format!("; Path={}", new.path) };
    let age = new.ttl.map(|ttl| format!("; Max-Age={}", ttl.as_secs())).unwrap_or_default();
    HeaderValue::from_str(&format!("{name}={value}{path}{age}; HttpOnly")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::Request;
    use std::time::Duration;

    fn head(headers: &[(&str, &str)]) -> Parts {
        let builder =
            headers.iter().fold(Request::builder().uri("/?user=a"), |all, (name, value)| all.header(*name, *value));
        builder.body(()).expect("a request").into_parts().0
    }

    #[test]
    fn hash_is_stable_and_stops_at_a_terminal_policy() {
        let on = |part, terminal| HashOn { part, terminal };
        let parts = vec![on(HashPart::Header("x-user".into()), true), on(HashPart::Query("user".into()), false)];
        let hash = |headers: &[(&str, &str)]| request_hash(&Balance::Hash(parts.clone()), &head(headers), None, || 0).0;
        assert_eq!(hash(&[("x-user", "1")]), hash(&[("x-user", "1")]));
        assert_ne!(hash(&[("x-user", "1")]), hash(&[("x-user", "2")]));
        assert!(hash(&[]).is_some() && hash(&[]) != hash(&[("x-user", "1")]));
        assert_eq!(request_hash(&Balance::Random, &head(&[]), None, || 0), (None, None));
    }

    #[test]
    fn generated_cookie_yields_the_same_hash() {
        let new = NewCookie { ttl: Some(Duration::from_secs(60)), path: "/".into() };
        let balance = Balance::Hash(vec![HashOn { part: HashPart::Cookie("at".into(), Some(new)), terminal: false }]);
        let (first, cookie) = request_hash(&balance, &head(&[]), None, || 10);
        assert_eq!(cookie.expect("a cookie"), "at=000000000000000a; Path=/; Max-Age=60; HttpOnly");
        let again = request_hash(&balance, &head(&[("cookie", "a=b; at=000000000000000a")]), None, || 11);
        assert_eq!(again, (first, None));
    }
}
