//! Builds a proxy's service registration from flags.

use std::collections::BTreeMap;
use std::fmt;
use tribune_types::service::{CONNECT_PROXY, ConnectProxyConfig};
use tribune_types::{NodeService, validate};

/// An upstream given with `-upstream`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upstream {
    name: String,
    is_query: bool,
    address: String,
    port: u16,
}

impl Upstream {
    /// Parses `name[.service|.query]:[address:]port`.
    ///
    /// # Errors
    /// Returns Consul's error message if the value is malformed.
    pub fn parse(text: &str) -> Result<Upstream, String> {
        let (name, bind) =
            text.split_once(':').ok_or_else(|| format!("Upstream value should be name:addr in {text:?}"))?;
        let (address, port) = bind.rsplit_once(':').unwrap_or(("", bind));
        let port = self::port(port)?;
        let (name, is_query) = match name.rsplit_once('.') {
            Some((name, "query")) => (name, true),
            Some((name, "service")) => (name, false),
            _ => (name, false),
        };
        Ok(Upstream { name: name.to_owned(), is_query, address: address.to_owned(), port })
    }

    /// Converts to a registration's upstream. An empty `datacenter` means the agent's own.
    pub fn to_service_upstream(&self, datacenter: &str) -> tribune_types::service::Upstream {
        tribune_types::service::Upstream {
            destination_type: if self.is_query { "prepared_query" } else { "service" }.to_owned(),
            destination_name: self.name.clone(),
            datacenter: datacenter.to_owned(),
            local_bind_address: self.address.trim_matches(['[', ']']).to_owned(),
            local_bind_port: i64::from(self.port),
            ..Default::default()
        }
    }
}

/// Formats as in the command's output: `db => 127.0.0.1:8181`.
impl fmt::Display for Upstream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} => {}:{}", self.name, self.address, self.port)
    }
}

/// Splits `host:port`, removing brackets around the host.
pub fn split(address: &str) -> Result<(&str, i64), String> {
    let (host, port) = address.rsplit_once(':').ok_or_else(|| format!("address {address}: missing port in address"))?;
    Ok((host.trim_matches(['[', ']']), i64::from(self::port(port)?)))
}

fn port(text: &str) -> Result<u16, String> {
    text.parse().map_err(|_| match text.parse::<i128>() {
        Ok(_) => format!("strconv.ParseInt: parsing {text:?}: value out of range\nPorts are numbers up to 65535."),
        Err(_) => format!("strconv.ParseInt: parsing {text:?}: invalid syntax"),
    })
}

/// Builds a proxy registration. `public` holds the public listener's address and the local
/// service's address.
///
/// # Errors
/// Returns an error if an address has no port, or if upstreams are invalid or conflict.
pub fn proxy(
    service: &str,
    public: Option<(&str, &str)>,
    upstreams: Vec<tribune_types::service::Upstream>,
) -> Result<NodeService, String> {
    if let Some(why) = validate::upstream_errors(&upstreams).into_iter().next() {
        return Err(why);
    }
    let mut proxy = NodeService {
        kind: CONNECT_PROXY.into(),
        id: format!("{service}-proxy"),
        service: format!("{service}-proxy"),
        proxy: ConnectProxyConfig { destination_service_name: service.to_owned(), upstreams, ..Default::default() }
            .into(),
        ..NodeService::default()
    };
    if let Some((listen, application)) = public {
        let ((host, port), (local_host, local_port)) = (split(listen)?, split(application)?);
        host.clone_into(&mut proxy.address);
        proxy.port = port;
        local_host.clone_into(&mut proxy.proxy.local_service_address);
        proxy.proxy.local_service_port = local_port;
        if !host.is_empty() {
            proxy.proxy.config = Some(BTreeMap::from([("bind_address".to_owned(), host.into())]));
        }
    }
    Ok(proxy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upstreams_are_parsed_like_consul() {
        let read = |text: &str| {
            let upstream = Upstream::parse(text)?;
            Ok::<_, String>((upstream.to_string(), upstream.to_service_upstream("").destination_type))
        };
        let good = [
            ("db:8181", "db => :8181", "service"),
            ("db.service:8181", "db => :8181", "service"),
            ("db.query:127.0.0.5:9998", "db => 127.0.0.5:9998", "prepared_query"),
            ("v1.db:1", "v1.db => :1", "service"),
        ];
        for (text, shown, kind) in good {
            assert_eq!(read(text), Ok((shown.to_owned(), kind.to_owned())), "{text}");
        }
        assert_eq!(read("db"), Err("Upstream value should be name:addr in \"db\"".into()));
        assert_eq!(read("db:x"), Err("strconv.ParseInt: parsing \"x\": invalid syntax".into()));
        assert!(read("db:99999").is_err_and(|error| error.ends_with("\nPorts are numbers up to 65535.")));
        let two = ["db:127.0.0.5:1", "ext:127.0.0.5:1"]
            .map(|text| Upstream::parse(text).expect(text).to_service_upstream(""));
        let error = proxy("web", None, two.to_vec()).expect_err("one place");
        assert!(error.ends_with("\"127.0.0.5:1\" is specified twice"), "{error}");
    }

    #[test]
    fn proxy_binds_the_listen_address() {
        let registration = proxy("web", Some(("[::1]:8443", "127.0.0.1:8080")), Vec::new()).expect("valid");
        assert_eq!(
            (registration.address.as_str(), registration.port, registration.proxy.local_service_port),
            ("::1", 8443, 8080)
        );
        assert_eq!(registration.proxy.config.as_ref().expect("settings")["bind_address"], "::1");
        let error = proxy("web", Some(("9997", "80")), Vec::new()).expect_err("no port");
        assert_eq!(error, "address 9997: missing port in address");
    }
}
