//! Generates the iptables rules and applies them atomically.

use std::io::Write;
use std::process::{Command, Stdio};

/// Which connections are redirected, and which are not.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// User ID that the proxy runs as.
    pub proxy_uid: String,
    /// Inbound proxy port; 0 disables inbound redirection.
    pub inbound: u16,
    /// Outbound proxy port.
    pub outbound: u16,
    /// IP address and port that DNS queries are redirected to.
    pub dns: (Option<String>, Option<u16>),
    /// Inbound ports excluded from redirection.
    pub excluded_inbound_ports: Vec<String>,
    /// Outbound ports excluded from redirection.
    pub excluded_outbound_ports: Vec<String>,
    /// Outbound CIDRs excluded from redirection.
    pub excluded_outbound_cidrs: Vec<String>,
    /// User IDs excluded from redirection.
    pub excluded_uids: Vec<String>,
}

/// Chain names, the same as Consul's.
const CHAINS: [&str; 5] = [
    "CONSUL_PROXY_INBOUND",
    "CONSUL_PROXY_IN_REDIRECT",
    "CONSUL_PROXY_OUTPUT",
    "CONSUL_PROXY_REDIRECT",
    "CONSUL_DNS_REDIRECT",
];

impl Rules {
    /// Returns the rules of our chains, in order.
    fn chain_rules(&self) -> Vec<String> {
        let mut rules = vec![format!("CONSUL_PROXY_REDIRECT -p tcp -j REDIRECT --to-port {}", self.outbound)];
        if let Some(server) = self.dns_server() {
            let dnat =
                |protocol| format!("CONSUL_DNS_REDIRECT -p {protocol} --dport 53 -j DNAT --to-destination {server}");
            rules.extend(["udp", "tcp"].map(dnat));
        }
        let output = |what: String| format!("CONSUL_PROXY_OUTPUT {what}");
        let exclude = |flag: &'static str, all: &[String]| -> Vec<String> {
            all.iter().map(|one| output(format!("{flag} {one} -j RETURN"))).collect()
        };
        rules.extend(exclude("-p tcp --dport", &self.excluded_outbound_ports));
        rules.extend(exclude("-d", &self.excluded_outbound_cidrs));
        rules.extend(exclude("-m owner --uid-owner", &self.excluded_uids));
        rules.extend(exclude("-m owner --uid-owner", std::slice::from_ref(&self.proxy_uid)));
        rules.push(output("-d 127.0.0.1/32 -j RETURN".to_owned()));
        rules.push(output("-j CONSUL_PROXY_REDIRECT".to_owned()));
        if self.inbound > 0 {
            let port = self.inbound;
            rules.push(format!("CONSUL_PROXY_IN_REDIRECT -p tcp -j REDIRECT --to-port {port}"));
            let ports = self.excluded_inbound_ports.iter();
            rules.extend(ports.map(|port| format!("CONSUL_PROXY_INBOUND -p tcp --dport {port} -j RETURN")));
            rules.push("CONSUL_PROXY_INBOUND -p tcp -j CONSUL_PROXY_IN_REDIRECT".to_owned());
        }
        rules
    }

    fn dns_server(&self) -> Option<String> {
        match &self.dns {
            (None, None) => None,
            (Some(ip), None) => Some(ip.clone()),
            (ip, Some(port)) => Some(format!("{}:{port}", ip.as_deref().unwrap_or("127.0.0.1"))),
        }
    }

    /// Returns the jumps into our chains as (built-in chain, protocol, our chain). DNS comes first.
    fn jump_rules(&self) -> Vec<(&'static str, &'static str, &'static str)> {
        let dns = self.dns_server().map(|_| ["udp --dport 53", "tcp --dport 53"]);
        let dns = dns.into_iter().flatten().map(|protocol| ("OUTPUT", protocol, "CONSUL_DNS_REDIRECT"));
        let inbound = (self.inbound > 0).then_some(("PREROUTING", "tcp", "CONSUL_PROXY_INBOUND"));
        dns.chain([("OUTPUT", "tcp", "CONSUL_PROXY_OUTPUT")]).chain(inbound).collect()
    }

    /// Returns the input for `iptables-restore`, given the `existing` rules. Declaring our chains
    /// flushes them, and the jumps into them are recreated.
    fn restore_input(&self, existing: &str) -> String {
        let jumps_to_our_chain = |rule: &&str| {
            let (from, to) = (rule.split(' ').nth(1), rule.rsplit(' ').next());
            rule.starts_with("-A ")
                && to.is_some_and(|to| CHAINS.contains(&to))
                && !from.is_some_and(|from| CHAINS.contains(&from))
        };
        let old = existing.lines().filter(jumps_to_our_chain).map(|rule| rule.replacen("-A", "-D", 1));
        let chains = CHAINS.iter().map(|chain| format!(":{chain} - [0:0]"));
        let chain_rules = self.chain_rules().into_iter().map(|rule| format!("-A {rule}"));
        let entries =
            self.jump_rules().into_iter().map(|(from, protocol, to)| format!("-A {from} -p {protocol} -j {to}"));
        let lines: Vec<String> =
            ["*nat".to_owned()].into_iter().chain(chains).chain(old).chain(chain_rules).chain(entries).collect();
        lines.join("\n") + "\nCOMMIT\n"
    }

    /// Applies the rules, in the given network namespace if any.
    ///
    /// # Errors
    /// Returns the error from iptables. No rules are changed in that case.
    pub fn apply(&self, namespace: Option<&str>) -> Result<(), String> {
        let existing = run(namespace, &["iptables", "-w", "-t", "nat", "-S"], "")?;
        run(namespace, &["iptables-restore", "-w", "--noflush"], &self.restore_input(&existing)).map(drop)
    }
}

/// Runs a program to completion and returns its output.
fn run(namespace: Option<&str>, program: &[&str], input: &str) -> Result<String, String> {
    let enter = namespace.map(|path| format!("--net={path}"));
    let nsenter_prefix = enter.iter().flat_map(|flag| ["nsenter", flag.as_str()]);
    let args: Vec<&str> = nsenter_prefix.chain(program.iter().copied()).collect();
    let mut command = Command::new(args[0]);
    command.args(&args[1..]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let failed = |error: std::io::Error| format!("{}: {}", args[0], tribune_client::os_text(&error));
    let mut child = command.spawn().map_err(failed)?;
    if let Some(mut stdin) = child.stdin.take() {
        stdin.write_all(input.as_bytes()).map_err(failed)?;
    }
    let output = child.wait_with_output().map_err(failed)?;
    let decode = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() { Ok(decode(&output.stdout)) } else { Err(decode(&output.stderr)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules() -> Rules {
        Rules { proxy_uid: "1234".into(), inbound: 20000, outbound: 15001, ..Rules::default() }
    }

    #[test]
    fn outbound_traffic_is_redirected_except_the_proxys_own() {
        let text = rules().restore_input("-P PREROUTING ACCEPT\n-A OUTPUT -j DOCKER");
        let expected = [
            "*nat",
            ":CONSUL_PROXY_INBOUND - [0:0]",
            ":CONSUL_PROXY_IN_REDIRECT - [0:0]",
            ":CONSUL_PROXY_OUTPUT - [0:0]",
            ":CONSUL_PROXY_REDIRECT - [0:0]",
            ":CONSUL_DNS_REDIRECT - [0:0]",
            "-A CONSUL_PROXY_REDIRECT -p tcp -j REDIRECT --to-port 15001",
            "-A CONSUL_PROXY_OUTPUT -m owner --uid-owner 1234 -j RETURN",
            "-A CONSUL_PROXY_OUTPUT -d 127.0.0.1/32 -j RETURN",
            "-A CONSUL_PROXY_OUTPUT -j CONSUL_PROXY_REDIRECT",
            "-A CONSUL_PROXY_IN_REDIRECT -p tcp -j REDIRECT --to-port 20000",
            "-A CONSUL_PROXY_INBOUND -p tcp -j CONSUL_PROXY_IN_REDIRECT",
            "-A OUTPUT -p tcp -j CONSUL_PROXY_OUTPUT",
            "-A PREROUTING -p tcp -j CONSUL_PROXY_INBOUND",
            "COMMIT",
        ];
        assert_eq!(text.lines().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn exclusions_come_first_and_old_jumps_are_replaced() {
        let rules = Rules {
            dns: (None, Some(8600)),
            excluded_inbound_ports: vec!["21500".into()],
            excluded_outbound_ports: vec!["22".into()],
            excluded_outbound_cidrs: vec!["10.0.0.0/8".into()],
            excluded_uids: vec!["7".into()],
            ..rules()
        };
        let text = rules
            .restore_input("-A OUTPUT -p tcp -j CONSUL_PROXY_OUTPUT\n-A CONSUL_PROXY_OUTPUT -j CONSUL_PROXY_REDIRECT");
        let line_index =
            |line: &str| text.lines().position(|found| found == line).unwrap_or_else(|| panic!("{line}: {text}"));
        let all = line_index("-A CONSUL_PROXY_OUTPUT -j CONSUL_PROXY_REDIRECT");
        for exception in ["-p tcp --dport 22", "-d 10.0.0.0/8", "-m owner --uid-owner 7"] {
            assert!(line_index(&format!("-A CONSUL_PROXY_OUTPUT {exception} -j RETURN")) < all);
        }
        let inbound = line_index("-A CONSUL_PROXY_INBOUND -p tcp -j CONSUL_PROXY_IN_REDIRECT");
        assert!(line_index("-A CONSUL_PROXY_INBOUND -p tcp --dport 21500 -j RETURN") < inbound);
        assert!(
            line_index("-D OUTPUT -p tcp -j CONSUL_PROXY_OUTPUT")
                < line_index("-A OUTPUT -p tcp -j CONSUL_PROXY_OUTPUT")
        );
        assert!(!text.contains("-D CONSUL_PROXY_OUTPUT"));
        line_index("-A CONSUL_DNS_REDIRECT -p udp --dport 53 -j DNAT --to-destination 127.0.0.1:8600");
    }
}
