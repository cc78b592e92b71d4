//! `connect ca roots`: lists the CA certificates and their expiry.

use crate::connect::connect_with_context;
use crate::flags::{Api, Format, Server};
use crate::output::columns;
use crate::row;
use crate::{Command, Context, Exit, OrExit, Run};
use tribune_messages::ca::IndexedCaRoots;
use tribune_tls::pem;
use tribune_tls::x509::ParsedCert;
use tribune_types::Timestamp;
use tribune_types::ca::CaRoot;

/// The `connect ca roots` command.
pub static COMMAND: Command = Command::new::<Flags>(
    &["connect", "ca", "roots"],
    "Show the CA certificates and when they expire",
    "Usage: {program} connect ca roots [options]

  Prints the trusted root certificates, their intermediate and cross-signed
  certificates, and when each expires. Only the active root signs.",
);

/// Command-line flags and arguments.
#[derive(clap::Args)]
pub struct Flags {
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    api: Api<Server, ()>,
}

impl Run for Flags {
    fn run(&self, cx: &Context) -> Result<(), Exit> {
        let client = connect_with_context(cx, &self.api, "Error initializing client")?;
        let response: serde_json::Value = cx
            .block_on(client.get("/v1/connect/ca/roots", self.api.server.params()))
            .or_exit("Error querying CA roots")?;
        if !self.format.print_if_json(cx, &response)? {
            let roots: IndexedCaRoots = serde_json::from_value(response).or_exit("Error querying CA roots")?;
            let roots: Vec<&CaRoot> = roots.roots.iter().map(|root| &**root).collect();
            cx.output(columns(&table(&roots, Timestamp::now())));
        }
        Ok(())
    }
}

/// Returns the table rows, starting with the header.
fn table(roots: &[&CaRoot], now: Timestamp) -> Vec<Vec<String>> {
    let days = |end: Timestamp| ((end.unix() - now.unix()) / 86_400).to_string();
    let mut rows = vec![row!["Certificate", "Active", "Valid Until", "Days Left", "ID"]];
    for root in roots {
        rows.push(row!["root", root.active, root.not_after, days(root.not_after), root.id]);
        let intermediates = root.intermediate_certs.iter().flatten();
        for der in intermediates.flat_map(|text| pem::certificates(text.as_bytes()).unwrap_or_default()) {
            let Ok(parsed) = ParsedCert::from_der(&der) else { continue };
            let end = Timestamp::from_unix(parsed.not_after);
            let root_cert = pem::certificates(root.root_cert.as_bytes()).unwrap_or_default();
            let is_cross_signed = root_cert
                .first()
                .and_then(|root_cert| ParsedCert::from_der(root_cert).ok())
                .is_some_and(|root_cert| root_cert.public == parsed.public);
            let label = if is_cross_signed { "cross-signed root" } else { "intermediate" };
            rows.push(row![label, root.active, end, days(end), tribune_tls::x509::sha1_id(&der)]);
        }
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;
    use tribune_tls::x509::{Key, Request, Usage, encode_pem};

    #[test]
    fn each_certificate_shows_its_expiry() {
        let (key, _) = Key::generate().expect("a key");
        let (other, _) = Key::generate().expect("a key");
        let self_signed = |key: &Key, end| {
            let request = Request::new(Usage::Authority(None), 0, end);
            encode_pem("CERTIFICATE", &request.self_signed(key).expect("a certificate"))
        };
        let root = CaRoot {
            id: "aa:bb".into(),
            active: true,
            not_after: Timestamp::from_unix(10 * 86_400),
            root_cert: self_signed(&key, 10 * 86_400),
            intermediate_certs: Some(vec![self_signed(&key, 7 * 86_400), self_signed(&other, 3 * 86_400)]),
            ..CaRoot::default()
        };
        let rows = table(&[&root], Timestamp::from_unix(86_400));
        let shown: Vec<[&str; 3]> = rows.iter().skip(1).map(|row| [&*row[0], &*row[1], &*row[3]]).collect();
        assert_eq!(shown, [["root", "true", "9"], ["cross-signed root", "true", "6"], ["intermediate", "true", "2"]]);
        assert_eq!(rows[1][2], "1970-01-11T00:00:00Z");
    }
}
