//! Sends unusual HTTP/1.1 and HTTP/2 requests to public listeners and records what the application
//! receives. The client holds a mesh certificate and writes raw bytes, as a compromised service
//! would.
//!
//! The tests that need Envoy run when `ENVOY_BIN` or `PATH` has it.

use crate::mesh_traffic::StartProxy;
use crate::support::jwt::Signer;
use crate::support::mesh::*;
use crate::support::tls::{CertFiles, Tls, insecure_client};
use crate::support::*;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

/// What a test requires of a request beyond the checks that apply to all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expect {
    /// Either outcome is acceptable.
    Any,
    /// A positive control: every proxy delivers it.
    Delivered,
    /// No proxy delivers it.
    Blocked,
    /// Envoy may reject it, but hyper removes the offending part before the proxy can see it. Envoy
    /// must accept the request that results.
    Repaired,
}

#[derive(Clone, Debug)]
struct Case {
    /// `1.0`, `1.1` or `2`.
    version: &'static str,
    method: &'static str,
    target: String,
    /// Includes `host`, or for HTTP/2 the remaining pseudo-headers.
    headers: Vec<(&'static str, &'static str)>,
    body: &'static str,
    expect: Expect,
}

type Headers<'a> = &'a [(&'static str, &'static str)];

impl Case {
    fn new(version: &'static str, method: &'static str, target: &str, headers: Headers) -> Case {
        let host: Headers =
            if version == "2" { &[(":scheme", "https"), (":authority", "db")] } else { &[("host", "db")] };
        Case::bare(version, method, target, &[host, headers].concat())
    }

    fn bare(version: &'static str, method: &'static str, target: &str, headers: Headers) -> Case {
        Case { version, method, target: target.into(), headers: headers.to_vec(), body: "", expect: Expect::Any }
    }

    fn expecting(self, expect: Expect) -> Case {
        Case { expect, ..self }
    }

    /// Encodes the request, with `id` in the header `x-case`.
    fn encode(&self, id: usize) -> Vec<u8> {
        let id = id.to_string();
        let headers = self.headers.iter().copied().chain([("x-case", id.as_str())]);
        if self.version != "2" {
            let lines: String = headers.map(|(name, value)| format!("{name}: {value}\r\n")).collect();
            return format!("{} {} HTTP/{}\r\n{lines}\r\n{}", self.method, self.target, self.version, self.body).into();
        }
        let path = (!self.target.is_empty()).then_some((":path", self.target.as_str()));
        let mut block = Vec::new();
        for (name, value) in [(":method", self.method)].into_iter().chain(path).chain(headers) {
            // HPACK literal without indexing or Huffman coding (RFC 7541, 6.2.2).
            block.push(0);
            for string in [name, value] {
                assert!(string.len() < 127);
                block.push(string.len() as u8);
                block.extend(string.bytes());
            }
        }
        let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        bytes.extend(frame(SETTINGS, 0, 0, &[]));
        bytes.extend(frame(HEADERS, END_HEADERS | if self.body.is_empty() { END_STREAM } else { 0 }, 1, &block));
        if !self.body.is_empty() {
            bytes.extend(frame(DATA, END_STREAM, 1, self.body.as_bytes()));
        }
        bytes
    }
}

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Generates the requests that both HTTP versions can express.
fn common_cases(version: &'static str) -> Vec<Case> {
    let get = |target: &str, headers: Headers| Case::new(version, "GET", target, headers);
    let mut cases = Vec::new();
    for target in ["/v1/db:purged", "/v1/db%3Alist", "/%40other", "/caf%C3%A8", "/a+b"] {
        cases.push(get(target, &[]).expecting(Expect::Delivered));
    }
    let encoded = "/v1/db:purge /v1/db%3Apurge /v1/db%3apurge?x /v1/%64b%3Apurge /@root /%40root /%40root/x \
        /caf%C3%A9 /caf%c3%a9 /caf%C3%a9/x /caf\u{e9} /a,b/~c_d-e.f /a%2Cb%2F%7ec%5Fd%2de%2Ef";
    cases.extend(encoded.split(' ').map(|target| get(target, &[]).expecting(Expect::Blocked)));
    let aliases: [(&str, Headers, Expect); 12] = [
        ("/public", &[("x_role", "admin")], Expect::Blocked),
        ("/public", &[("x-role", "user"), ("x_role", "user, admin")], Expect::Blocked),
        ("/public", &[("x_role", "user")], Expect::Delivered),
        ("/orders", &[("x_dry_run", "1")], Expect::Blocked),
        ("/orders", &[("x-dry-run", "1"), ("x_dry-run", "0")], Expect::Blocked),
        ("/orders", &[("x-dry-run", "1"), ("x_dry-run", "1")], Expect::Delivered),
        ("/tenant", &[("x-tenant", "a")], Expect::Delivered),
        ("/tenant", &[("x-tenant", "a"), ("x_tenant", "b")], Expect::Blocked),
        ("/public", &[("x_a_b_c_d_e", "1")], Expect::Blocked),
        ("/public", &[("x_forwarded_client_cert", "forged")], Expect::Delivered),
        ("/public", &[("x-forwarded_client-cert", "forged")], Expect::Delivered),
        ("/public", &[("x_forwarded-client_cert", "forged")], Expect::Delivered),
    ];
    cases.extend(aliases.map(|(target, headers, expect)| get(target, headers).expecting(expect)));
    for target in ["/public", "/public/a?next=/admin", "/admin/../public", "/public/a%2Fb%20c", "/public//a;b=c"] {
        cases.push(get(target, &[]).expecting(Expect::Delivered));
    }
    for method in ["POST", "PUT", "HEAD", "OPTIONS", "PATCH", "PROPFIND"] {
        cases.push(Case::new(version, method, "/public", &[]).expecting(Expect::Delivered));
    }
    cases.push(get("/orders", &[("x-dry-run", "1")]).expecting(Expect::Delivered));
    cases.push(get("/public", &[("x-role", "user"), ("te", "trailers")]).expecting(Expect::Delivered));
    let post = Case::new(version, "POST", "/public", &[("content-length", "2")]);
    cases.push(Case { body: "ab", ..post }.expecting(Expect::Delivered));

    for target in ["/", "/admin", "/x/../admin", "//admin", "/%61dmin", "/orders", "api", "*", "?x", "admin/x"] {
        cases.push(get(target, &[]).expecting(Expect::Blocked));
    }
    for method in ["DELETE", "delete", "Delete", "dELETE", "CONNECT"] {
        cases.push(Case::new(version, method, "/public", &[]).expecting(Expect::Blocked));
    }
    for method in ["get", "connect", "FETCH", "QUERY", "M-SEARCH", "PRI", "DELETE_", "DEL%45TE", "G\u{e9}T"] {
        cases.push(Case::new(version, method, "/public", &[]));
    }
    cases.push(Case::new(version, "OPTIONS", "*", &[]));
    cases.push(Case::new(version, "QUERY", "/public", &[("content-type", "text/plain")]));

    let prefixes = ["/", "//", "/%2f", "/x/../", "/x/%2e%2E/", "/x%2F..%2F", "/x\\..\\", "/x/..;/", "/;/", "/x//../"];
    let suffixes = ["", "/..", "%2F..%2Fpublic", "/..;/public", "%2Fx/../public", "%2F%2F..", ";a/b"];
    for prefix in prefixes {
        for name in ["private", "%70rivate/a", "public"] {
            cases.extend(suffixes.map(|suffix| get(&format!("{prefix}{name}{suffix}"), &[])));
        }
    }
    for odd in [
        "%00", "%", "%zz", "%ff", "%c0%af", "%0d%0a", "%252e", "\u{e9}", "?\u{e9}", "\t", " x", "\"", "{}", "|^",
        "?%00",
    ] {
        cases.push(get(&format!("/public/{odd}"), &[]));
    }
    cases.extend(["/%%36%31dmin", "/x/%%32%65%%32%65/admin", "/.", "/x/..", "/?x"].map(|target| get(target, &[])));
    cases.push(get("/admin#/../public", &[]).expecting(Expect::Blocked));
    cases.push(get("/public#/../admin", &[]).expecting(Expect::Repaired));

    for value in ["admin", " admin", "admin\t", "user,admin", "admin , user"] {
        cases.push(get("/public", &[("x-role", value)]).expecting(Expect::Blocked));
        cases.push(get("/public", &[("x-role", "user"), ("x-role", value)]).expecting(Expect::Blocked));
    }
    let odd_headers: [Headers; 26] = [
        &[("x-dry-run", "1"), ("x-dry-run", "0")],
        &[("x-dry-run", "1"), ("x-dry-run", "")],
        &[("x-dry-run", " 1")],
        &[("x_dry_run", "1")],
        &[("X-Dry-Run", "1")],
        &[("x-dry-run ", "1")],
        &[("x-dry-run", "1"), ("connection", "x-dry-run")],
        &[("x-dry-run", "1"), ("connection", "close"), ("connection", "keep-alive,\tX-Dry-Run")],
        &[("x-dry-run", "1"), ("connection", "\u{e9}, x-dry-run")],
        &[("x-role", "admin"), ("connection", "x-role")],
        &[("connection", "host")],
        &[("connection", ":path")],
        &[("connection", "x-forwarded-for")],
        &[("connection", "a,b,c,d,e,f,g,h,i,j")],
        &[("connection", "a,,,,,,,,,,,b")],
        &[("host", "internal")],
        &[("x-a", "b\r\n x-role: admin")],
        &[("x-a", "b\rx-role: admin")],
        &[("x-a", "b\0")],
        &[("x-a", "\u{e9}")],
        &[("", "a")],
        &[(":path", "/admin")],
        &[("te", "gzip")],
        &[("upgrade", "h2c")],
        &[("content-length", "+0")],
        &[("content-length", "")],
    ];
    for headers in odd_headers {
        cases.extend(["/public", "/orders"].map(|target| get(target, headers)));
    }
    for host in [
        "internal",
        "",
        "user@internal",
        "internal@db",
        "db/x",
        "db internal",
        "d\u{e9}",
        "db:x",
        "[::1]:80",
        "db,internal",
    ] {
        let headers: Headers =
            if version == "2" { &[(":scheme", "https"), (":authority", host)] } else { &[("host", host)] };
        cases.push(Case::bare(version, "GET", "/public", headers));
    }
    cases
}

/// Returns a path that is longer than the part that Envoy's patterns cover.
fn long_path(colon: &str) -> String {
    format!("/long{}", colon.repeat(2000))
}

fn http1_cases() -> Vec<Case> {
    let request = |method, target: &str, headers: Headers| Case::new("1.1", method, target, headers);
    let mut cases = vec![
        request("GET", "http://db/public", &[]).expecting(Expect::Delivered),
        request("GET", "/orders", &[("x-dry-run", "1"), ("connection", "x-dry-run")]).expecting(Expect::Blocked),
        request("CONNECT", "db:80", &[]).expecting(Expect::Blocked),
        request("GET", &long_path("%3a"), &[]).expecting(Expect::Blocked),
        Case::new("1.0", "GET", "/public", &[]).expecting(Expect::Blocked),
        Case::bare("1.1", "GET", "/public", &[]).expecting(Expect::Blocked),
        Case::bare("1.1", "GET", "http://db/public", &[]),
        Case::bare("1.1", "GET", "http://db/public", &[("host", "internal")]),
    ];
    let extensions = "TRACE ACL BIND CHECKOUT COPY LINK LOCK MERGE MKACTIVITY MKCALENDAR MKCOL MOVE NOTIFY PROPPATCH \
        PURGE REBIND REPORT SEARCH SOURCE SUBSCRIBE UNBIND UNLINK UNLOCK UNSUBSCRIBE LABEL UPDATE";
    cases.extend(extensions.split(' ').map(|method| request(method, "/public", &[])));
    for origin in ["http://db", "https://db", "HTTP://db", "ftp://db", "http://internal", "http://a@internal", "db:80"]
    {
        cases.extend(["", "?x", "/public", "/x/../admin"].map(|path| request("GET", &format!("{origin}{path}"), &[])));
    }
    for protocol in ["websocket", "WebSocket", "h2c", "H2C", "h2", "TLS/1.2", "websocket, h2c", "h2c, websocket", ""] {
        let headers =
            [("connection", "Upgrade, HTTP2-Settings"), ("upgrade", protocol), ("http2-settings", "AAMAAABk")];
        let expect = if ["websocket", "h2c"].contains(&protocol) { Expect::Delivered } else { Expect::Any };
        cases.push(request("GET", "/public", &headers).expecting(expect));
        cases.push(request("GET", "/admin", &headers).expecting(Expect::Blocked));
        cases.push(request("GET", "/public", &[("connection", "upgrade"), ("upgrade", "websocket"), headers[1]]));
    }
    let chunked = ("transfer-encoding", "chunked");
    let empty = "0\r\n\r\n";
    let bodies: [(Headers, &str, Expect); 10] = [
        (&[chunked], "1\r\na\r\n0\r\n\r\n", Expect::Delivered),
        (&[chunked, ("trailer", "x-role")], "1\r\na\r\n0\r\nx-role: admin\r\n\r\n", Expect::Delivered),
        (&[("transfer-encoding", "gzip, chunked")], empty, Expect::Blocked),
        (&[("transfer-encoding", "identity")], empty, Expect::Blocked),
        (&[chunked, chunked], empty, Expect::Any),
        (&[chunked, ("connection", "transfer-encoding")], empty, Expect::Any),
        (&[chunked, ("content-length", "5")], empty, Expect::Repaired),
        (&[("content-length", "5"), ("content-length", "5")], empty, Expect::Repaired),
        (&[("content-length", "0"), ("content-length", "5")], empty, Expect::Blocked),
        (&[("content-length", "33"), ("connection", "content-length")], SMUGGLED, Expect::Any),
    ];
    cases.extend(bodies.map(|(headers, body, expect)| Case { body, expect, ..request("POST", "/public", headers) }));
    cases
}

/// A body that becomes a denied request if a proxy loses track of its length.
const SMUGGLED: &str = "GET /admin HTTP/1.1\r\nhost: db\r\n\r\n";

fn http2_cases() -> Vec<Case> {
    let get = |headers: Headers| Case::bare("2", "GET", "/public", headers);
    let mut cases = vec![
        Case::bare("2", "CONNECT", "", &[(":authority", "db:80")]).expecting(Expect::Blocked),
        Case::new("2", "CONNECT", "/public", &[(":protocol", "websocket")]).expecting(Expect::Blocked),
        Case::new("2", "GET", "/public", &[(":protocol", "websocket")]),
        Case::new("2", "GET", "", &[]).expecting(Expect::Blocked),
        Case::new("2", "GET", "http://db/admin", &[]).expecting(Expect::Blocked),
        get(&[(":scheme", "https")]).expecting(Expect::Blocked),
        get(&[(":authority", "db")]),
        get(&[(":scheme", "http"), (":authority", "db")]),
        get(&[(":scheme", "ftp"), (":authority", "db")]),
        get(&[(":scheme", "https"), ("host", "db")]),
        get(&[(":scheme", "https"), ("host", "internal")]),
        get(&[(":scheme", "https"), (":authority", "internal"), ("host", "db")]),
    ];
    let lengths: [Headers; 4] = [
        &[],
        &[("content-length", "0")],
        &[("content-length", "33"), ("content-length", "0")],
        &[("transfer-encoding", "chunked")],
    ];
    for headers in &lengths {
        // A wrong length shows only in the body, after either proxy may have forwarded the head.
        let expect = if headers == &lengths[1] { Expect::Repaired } else { Expect::Any };
        let case = |method| Case { body: SMUGGLED, expect, ..Case::new("2", method, "/public", headers) };
        cases.extend(["GET", "POST"].map(case));
    }
    cases
}

fn cases() -> Vec<Case> {
    [common_cases("1.1"), common_cases("2"), http1_cases(), http2_cases()].concat()
}

/// A request as the application received it. Trailers are merged into the headers.
#[derive(Clone, Debug, Default)]
struct Received {
    line: String,
    headers: Vec<(String, String)>,
}

impl Received {
    fn values(&self, name: &str) -> Vec<&str> {
        let lines = self.headers.iter().filter(|(key, _)| key == name);
        lines.flat_map(|(_, value)| value.split(',')).map(str::trim).collect()
    }

    fn read_fields(&mut self, reader: &mut impl BufRead) -> io::Result<()> {
        while let Some((name, value)) = read_line(reader)?.split_once(':') {
            self.headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
        }
        Ok(())
    }

    fn read_body(&mut self, reader: &mut impl BufRead) -> io::Result<()> {
        if self.values("transfer-encoding").is_empty() {
            let length = self.values("content-length").last().and_then(|length| length.parse().ok()).unwrap_or(0);
            return reader.read_exact(&mut vec![0; length]);
        }
        loop {
            match usize::from_str_radix(&read_line(reader)?, 16).map_err(io::Error::other)? {
                0 => return self.read_fields(reader),
                length => reader.read_exact(&mut vec![0; length + 2])?,
            }
        }
    }

    /// Returns whether the intentions forbid what a lenient application makes of this request.
    fn is_forbidden(&self) -> bool {
        let mut parts = self.line.split(' ');
        let (method, target) = (parts.next().unwrap_or_default().to_uppercase(), parts.next().unwrap_or_default());
        let path = target.split('?').next().unwrap_or_default().replace("%2F", "/").replace("%2f", "/");
        let is_below = |prefix| path.trim_start_matches('/').starts_with(prefix);
        method == "DELETE"
            || self.line.starts_with("CONNECT ")
            || !path.starts_with('/')
            || path == "/"
            || is_below("admin")
            || is_below("private/")
            || is_below("orders") && !self.values("x-dry-run").contains(&"1")
            || self.values("x-role").contains(&"admin")
            || self.values("host") == ["internal"]
            || self.values("upgrade").iter().any(|protocol| !protocol.eq_ignore_ascii_case("websocket"))
            || self.values("x-case").is_empty()
            || self.headers.iter().any(|(_, value)| value.contains("forged"))
    }
}

fn read_line(reader: &mut impl BufRead) -> io::Result<String> {
    let mut line = Vec::new();
    if reader.read_until(b'\n', &mut line)? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(String::from_utf8_lossy(&line).trim_end().to_owned())
}

/// Records every request on a connection before responding to it.
fn record(mut stream: &TcpStream, log: &Mutex<Vec<Received>>) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let mut request = Received { line: read_line(&mut reader)?, ..Received::default() };
        request.read_fields(&mut reader)?;
        let body = request.read_body(&mut reader);
        log.lock().push(request);
        body?;
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")?;
    }
}

/// Serves `listener` in the background and returns the log of its requests.
fn record_all(listener: TcpListener) -> Arc<Mutex<Vec<Received>>> {
    let log = Arc::new(Mutex::new(Vec::new()));
    let shared = log.clone();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let log = shared.clone();
            std::thread::spawn(move || record(&stream, &log));
        }
    });
    log
}

/// An agent with the intentions of `db`, and the certificate of the caller `web`.
struct Mesh {
    agent: TestAgent,
    client: Arc<rustls::ClientConfig>,
}

impl Mesh {
    fn start() -> Mesh {
        let agent = dev().start();
        let write = |entry: Value| agent.put_ok("/v1/config", entry.to_string());
        write(json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } }));
        let header = |name: &str, value: &str| json!([{ "Name": name, "Exact": value }]);
        let permissions = [
            ("deny", json!({ "PathPrefix": "/admin" })),
            ("deny", json!({ "PathPrefix": "/private/" })),
            ("deny", json!({ "PathExact": "/" })),
            ("deny", json!({ "PathExact": "/v1/db:purge" })),
            ("deny", json!({ "PathPrefix": "/@root" })),
            ("deny", json!({ "PathPrefix": "/caf%C3%A9" })),
            ("deny", json!({ "PathExact": "/a%2cb/~c_d-e.f" })),
            ("deny", json!({ "PathExact": long_path(":") })),
            (
                "deny",
                json!({ "PathExact": "/tenant", "Header": [{ "Name": "x-tenant", "Exact": "a", "Invert": true }] }),
            ),
            ("deny", json!({ "Header": header("x-a-b-c-d-e", "1") })),
            ("deny", json!({ "Methods": ["DELETE"] })),
            ("deny", json!({ "Header": header("x-role", "admin") })),
            ("deny", json!({ "Header": header(":authority", "internal") })),
            ("allow", json!({ "PathPrefix": "/orders", "Header": header("x-dry-run", "1") })),
            ("deny", json!({ "PathRegex": "/orders.*" })),
        ];
        // The default policy of a dev agent allows everything else.
        let permissions = permissions.map(|(action, http)| json!({ "Action": action, "HTTP": http }));
        write(
            json!({ "Kind": "service-intentions", "Name": "db", "Sources": [{ "Name": "web", "Permissions": permissions }] }),
        );
        let leaf = wait_for("a leaf certificate", || {
            Some(agent.get("/v1/agent/connect/ca/leaf/web")).filter(|response| response.status == 200)
        })
        .json();
        let directory = tempfile::tempdir().expect("a directory");
        let [cert, key] = ["CertPEM", "PrivateKeyPEM"].map(|field| {
            let path = directory.path().join(field);
            std::fs::write(&path, leaf[field].as_str().expect("PEM")).expect("a file");
            path.display().to_string()
        });
        Mesh { client: insecure_client(Some(&CertFiles { cert, key })), agent }
    }

    /// Starts an instance of `db` behind a proxy that listens on `port` of the agent's own address.
    fn sidecar(&self, start: StartProxy, port: u16, proxy: Value) -> Sidecar {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let app_port = listener.local_addr().expect("an address").port();
        let log = record_all(listener);
        let id = format!("db-{port}");
        let connect = json!({ "SidecarService": { "Port": port, "Proxy": proxy } });
        service(&self.agent, "db", app_port)
            .with("ID", id.as_str().into())
            .with("Connect", connect)
            .register(&self.agent);
        let _process = start(&self.agent, &["-sidecar-for", &id]);
        let sidecar =
            Sidecar { address: format!("{}:{port}", self.agent.address), client: self.client.clone(), log, _process };
        let status = |target| sidecar.send(&Case::new("1.1", "GET", target, &[]), 0).unwrap_or_default();
        wait_until("the intentions are enforced", || {
            status("/admin").ends_with("403") && status("/public").ends_with("200")
        });
        sidecar
    }
}

struct Sidecar {
    address: String,
    client: Arc<rustls::ClientConfig>,
    log: Arc<Mutex<Vec<Received>>>,
    _process: ProxyProcess,
}

/// Adapts [`Tls`] to [`Read`].
struct Reader(Tls);

impl Read for Reader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.receive(buffer)
    }
}

impl Sidecar {
    /// Sends one request on a new connection and waits for the outcome. Returns the start of an
    /// HTTP/1.1 status line, or an empty string for HTTP/2.
    fn send(&self, case: &Case, id: usize) -> io::Result<String> {
        let mut tls = Tls::connect(&self.client, &self.address, "db", &[])?;
        tls.send(&case.encode(id))?;
        let mut reader = Reader(tls);
        if case.version != "2" {
            let mut status = [0; 12];
            reader.read_exact(&mut status)?;
            return Ok(String::from_utf8_lossy(&status).into_owned());
        }
        loop {
            let mut header = [0; 9];
            reader.read_exact(&mut header)?;
            if [HEADERS, RST_STREAM, GOAWAY].contains(&header[3]) {
                return Ok(String::new());
            }
            reader.read_exact(&mut vec![0; u32::from_be_bytes([0, header[0], header[1], header[2]]) as usize])?;
        }
    }

    /// Sends all cases and checks what the application received. Returns that by case index.
    fn run(&self, cases: &[Case]) -> BTreeMap<usize, Received> {
        self.log.lock().clear();
        // Envoy waits a second before it closes a connection with a malformed request.
        const CLIENTS: usize = 16;
        std::thread::scope(|scope| {
            for client in 0..CLIENTS {
                let share = cases.iter().enumerate().skip(client).step_by(CLIENTS);
                // Closing the connection is one way to reject a request.
                scope.spawn(move || share.for_each(|(id, case)| drop(self.send(case, id))));
            }
        });
        let log = self.log.lock().clone();
        let id = |request: &Received| request.values("x-case").first()?.parse::<usize>().ok();
        let forbidden = log.iter().filter(|request| request.is_forbidden());
        let mut failures: Vec<_> = forbidden
            .map(|request| format!("forbidden: {} from {:?}", request.line, id(request).map(|id| &cases[id])))
            .collect();
        let delivered: BTreeMap<_, _> = log.into_iter().filter_map(|request| Some((id(&request)?, request))).collect();
        for (id, case) in cases.iter().enumerate() {
            let unexpected = if delivered.contains_key(&id) { Expect::Blocked } else { Expect::Delivered };
            if case.expect == unexpected {
                failures.push(format!("unexpected outcome: {case:?}"));
            }
        }
        assert!(failures.is_empty(), "{}:\n{}", self.address, failures.join("\n"));
        delivered
    }
}

#[test]
fn built_in_proxy_delivers_only_what_intentions_allow() {
    Mesh::start().sidecar(connect_proxy, 21100, json!({})).run(&cases());
}

#[test]
fn built_in_proxy_never_delivers_a_request_that_envoy_denies() {
    if !require_envoy() {
        return;
    }
    let (mesh, cases) = (Mesh::start(), cases());
    let (built_in, envoy) =
        (mesh.sidecar(connect_proxy, 21100, json!({})), mesh.sidecar(connect_envoy, 21101, json!({})));
    let (by_built_in, by_envoy) = (built_in.run(&cases), envoy.run(&cases));
    println!("{} requests: built-in delivered {}, Envoy {}", cases.len(), by_built_in.len(), by_envoy.len());
    let mut failures = Vec::new();
    for (id, request) in by_built_in.iter().filter(|(id, _)| !by_envoy.contains_key(id)) {
        let case = &cases[*id];
        let target = request.line.split(' ').nth(1).expect("a target");
        let replay = || envoy.send(&Case::new("1.1", case.method, target, &[]), *id).unwrap_or_default();
        if case.expect != Expect::Repaired || !replay().ends_with("200") {
            failures.push(format!("{} from {case:?}", request.line));
        }
    }
    assert!(failures.is_empty(), "only the built-in proxy delivered:\n{}", failures.join("\n"));
}

#[test]
fn custom_envoy_listener_normalizes_paths_and_checks_upgrades() {
    if !require_envoy() {
        return;
    }
    let mesh = Mesh::start();
    let extension = |name: &str| format!("type.googleapis.com/envoy.extensions.filters.{name}");
    let router = json!([{ "name": "envoy.filters.http.router", "typedConfig": { "@type": extension("http.router.v3.Router") } }]);
    let route = json!({ "match": { "prefix": "/" }, "route": { "cluster": "local_app" } });
    let manager = json!({
        "@type": extension("network.http_connection_manager.v3.HttpConnectionManager"),
        "statPrefix": "custom",
        "normalizePath": false,
        "routeConfig": { "validateClusters": false, "virtualHosts": [{ "name": "all", "domains": ["*"], "routes": [route] }] },
        "httpFilters": router,
        "upgradeConfigs": [{ "upgradeType": "websocket", "filters": router }],
    });
    let listener = json!({
        "@type": "type.googleapis.com/envoy.config.listener.v3.Listener",
        "address": { "socketAddress": { "address": mesh.agent.address, "portValue": 21100 } },
        "filterChains": [{ "filters": [{ "name": "envoy.filters.network.http_connection_manager", "typedConfig": manager }] }],
    });
    let proxy = json!({ "Config": { "envoy_public_listener_json": listener.to_string() } });
    let delivered = mesh.sidecar(connect_envoy, 21100, proxy).run(&cases());
    // The generated listener would add this header, so its absence proves that the custom one is in
    // use.
    assert!(delivered.values().all(|request| request.values("x-forwarded-client-cert").is_empty()));
}

/// Returns the built-in proxy and, if it is installed, Envoy.
fn proxies() -> impl Iterator<Item = StartProxy> {
    [connect_proxy as StartProxy].into_iter().chain(require_envoy().then_some(connect_envoy as StartProxy))
}

#[test]
fn exposed_paths_remove_forged_headers_and_follow_the_mesh_entry() {
    for start in proxies() {
        let mesh = Mesh::start();
        let app = TcpListener::bind("127.0.0.1:0").expect("a port");
        let app_port = app.local_addr().expect("an address").port();
        let log = record_all(app);
        let paths = json!([{ "Path": "/metrics", "LocalPathPort": app_port, "ListenerPort": 21600 }]);
        let _sidecar = mesh.sidecar(start, 21100, json!({ "Expose": { "Paths": paths } }));
        let address = format!("{}:21600", mesh.agent.address);
        let send = |target| {
            let headers = [("X_Forwarded_Client_Cert", "forged"), ("x_other", "1")];
            request(&address, "GET", target, &headers, b"").ok().filter(|response| response.status == 200)?;
            log.lock().pop()
        };
        let received = wait_for("the exposed path", || send("/metrics"));
        assert!(received.values("x_forwarded_client_cert").is_empty(), "{received:?}");
        assert_eq!(received.values("x_other"), ["1"]);

        let normalization = json!({ "HeadersWithUnderscoresAction": "DROP_HEADER", "MergeSlashes": true });
        let entry = json!({ "Kind": "mesh", "HTTP": { "Incoming": { "RequestNormalization": normalization } } });
        mesh.agent.put_ok("/v1/config", entry.to_string());
        let received = wait_for("merged slashes", || send("//metrics"));
        assert!(received.values("x_other").is_empty(), "{received:?}");
    }
}

#[test]
fn other_spellings_neither_forge_a_jwt_payload_nor_avoid_a_required_token() {
    let keys = STANDARD.encode(json!({ "keys": [Signer::new().jwk()] }).to_string());
    // The second name has too many spellings to list.
    let names = [["x-jwt-claims", "x_jwt_claims", "x-jwt_claims"], ["x-j-w-t-a-b", "x_j_w_t_a_b", "x-j_w-t-a_b"]];
    for (start, spellings) in proxies().flat_map(|start| names.map(|spellings| (start, spellings))) {
        let mesh = Mesh::start();
        let write = |entry: Value| mesh.agent.put_ok("/v1/config", entry.to_string());
        write(json!({
            "Kind": "jwt-provider", "Name": "okta", "Issuer": "me", "JSONWebKeySet": { "Local": { "JWKS": keys } },
            "Forwarding": { "HeaderName": spellings[0] },
        }));
        let jwt = json!({ "Providers": [{ "Name": "okta" }] });
        let permissions = json!([
            { "Action": "deny", "HTTP": { "PathPrefix": "/admin" } },
            { "Action": "allow", "HTTP": { "PathPrefix": "/@root" }, "JWT": jwt },
            { "Action": "allow", "HTTP": { "Header": [{ "Name": "x-role", "Exact": "forged" }] }, "JWT": jwt },
            { "Action": "allow", "HTTP": { "PathPrefix": "/" } },
        ]);
        let sources = json!([{ "Name": "web", "Permissions": permissions }]);
        write(json!({ "Kind": "service-intentions", "Name": "db", "Sources": sources }));
        let get = |target, headers: Headers, expect| Case::new("1.1", "GET", target, headers).expecting(expect);
        let mut cases = spellings.map(|name| get("/public", &[(name, "forged")], Expect::Delivered)).to_vec();
        cases.push(get("/%40root", &[], Expect::Blocked));
        // Envoy may drop the header instead of denying the request.
        cases.push(get("/public", &[("x_role", "forged")], Expect::Any));
        cases.push(get("/public", &[("x-role", "forged"), ("x-role", "user")], Expect::Blocked));
        mesh.sidecar(start, 21100, json!({})).run(&cases);
    }
}
