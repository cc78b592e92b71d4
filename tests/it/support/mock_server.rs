//! Mock HTTP servers for external systems.

use super::*;
use std::io::Read;
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, channel};

/// A request received by a mock server.
#[derive(Clone, Debug)]
pub struct MockRequest {
    /// The request line.
    pub line: String,
    /// The header lines.
    pub headers: Vec<String>,
    /// The body.
    pub body: String,
}

impl MockRequest {
    /// Returns the value of a header, or an empty string.
    pub fn header(&self, name: &str) -> String {
        let header_value = self.headers.iter().find_map(|line| {
            let (line_name, value) = line.split_once(':')?;
            line_name.eq_ignore_ascii_case(name).then(|| value.trim().to_owned())
        });
        header_value.unwrap_or_default()
    }
}

/// Starts a server that handles one request per connection until the test ends, and returns its
/// base URL.
pub fn serve(handler: impl Fn(&MockRequest) -> (u16, String) + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let base = format!("http://{}", listener.local_addr().expect("an address"));
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let _ = stream.set_read_timeout(Some(WAIT_TIMEOUT));
            let _ = serve_one(&stream, &handler);
        }
    });
    base
}

/// Like [`serve`], over TLS at `address`. The certificate is reloaded from `files` for each
/// connection. Returns a channel of connection errors.
pub fn serve_tls(
    address: &str,
    files: &tls::CertFiles,
    handler: impl Fn(&MockRequest) -> (u16, String) + Send + 'static,
) -> Receiver<String> {
    let (listener, files) = (TcpListener::bind(address).expect("a free address"), files.clone());
    let (failed, failures) = channel();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let _ = stream.set_read_timeout(Some(WAIT_TIMEOUT));
            let connection = rustls::ServerConnection::new(files.server()).expect("a server");
            let mut stream = rustls::StreamOwned::new(connection, stream);
            if let Err(error) = serve_one(&mut stream, &handler) {
                let _ = failed.send(error.to_string());
            }
            stream.conn.send_close_notify();
            let _ = stream.flush();
        }
    });
    failures
}

fn serve_one(stream: impl Read + Write, handler: &impl Fn(&MockRequest) -> (u16, String)) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream);
    let mut lines = Vec::new();
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        match line.trim_end() {
            "" => break,
            text => lines.push(text.to_owned()),
        }
    }
    let mut lengths = lines.iter().filter_map(|line| {
        let (name, value) = line.split_once(':')?;
        name.eq_ignore_ascii_case("content-length").then(|| value.trim().parse::<usize>().ok())?
    });
    let mut body = vec![0; lengths.next_back().unwrap_or(0)];
    reader.read_exact(&mut body)?;
    let line = if lines.is_empty() { String::new() } else { lines.remove(0) };
    let req = MockRequest { line, headers: lines, body: String::from_utf8_lossy(&body).into_owned() };
    let (status, body) = handler(&req);
    let text = format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len());
    reader.get_mut().write_all(text.as_bytes())
}
