//! The web UI's static assets (`docs/ui.md`).
//!
//! [`Files`] selects between the assets embedded in the binary and a directory on disk, and returns
//! each as a [`File`] with its content type and ETag. The sources in `web/` are plain ES modules
//! and style sheets that are served as is, with no build step.

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use serde_json::Value;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// `/robots.txt`.
pub const ROBOTS: &str = "# http://www.robotstxt.org\nUser-agent: *\nDisallow: *\n";

/// Body of the index page when the UI is disabled.
pub const DISABLED: &str =
    "Consul Agent: UI disabled. To enable, set ui_config.enabled=true in the agent configuration and restart.";

/// Response headers for every file. The CSP allows only same-origin resources, as a defense against
/// XSS: everything in the catalog is untrusted.
pub const HEADERS: [(&str, &str); 4] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
         base-uri 'self'; form-action 'none'; frame-ancestors 'self'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    // File names are not content-hashed, so browsers must revalidate.
    ("cache-control", "no-cache"),
];

/// The single-page app's entry point, served for every path that is not a file.
const PAGE: &str = "index.html";

/// Path of the concatenated metrics provider scripts. Consul's UI loads them from the same path.
pub const SCRIPTS: &str = "assets/compiled-metrics-providers.js";

/// Maximum size of a file served from disk.
pub const MAX_FILE_BYTES: u64 = 16 << 20;

/// File extensions and their content types.
const TYPES: &[(&str, &str)] = &[
    ("css", "text/css; charset=utf-8"),
    ("gif", "image/gif"),
    ("html", "text/html; charset=utf-8"),
    ("ico", "image/x-icon"),
    ("jpg", "image/jpeg"),
    ("js", "text/javascript; charset=utf-8"),
    ("json", "application/json"),
    ("map", "application/json"),
    ("mjs", "text/javascript; charset=utf-8"),
    ("png", "image/png"),
    ("svg", "image/svg+xml"),
    ("txt", "text/plain; charset=utf-8"),
    ("wasm", "application/wasm"),
    ("webmanifest", "application/manifest+json"),
    ("woff2", "font/woff2"),
];

/// The embedded files, keyed by their path under `web/`.
const EMBEDDED: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

/// The embedded files with ETags and gzip encodings, computed on first use.
static PREPARED_FILES: LazyLock<BTreeMap<&str, File>> = LazyLock::new(|| {
    let ready =
        |&(path, body): &(&'static str, &'static [u8])| (path, File::new(path, Bytes::from_static(body)).with_gzip());
    EMBEDDED.iter().map(ready).collect()
});

/// A static asset, ready to be served.
#[derive(Clone, Debug)]
pub struct File {
    /// Content type.
    pub content_type: &'static str,
    /// Hash of the content. The ETag is weak because the gzip encoding shares it.
    pub etag: String,
    /// The content.
    pub body: Bytes,
    /// The gzip encoding, if it is smaller.
    pub gzip: Option<Bytes>,
}

impl File {
    fn new(path: &str, body: Bytes) -> File {
        let mut hasher = DefaultHasher::new();
        body.hash(&mut hasher);
        let etag = format!("W/\"{:016x}\"", hasher.finish());
        File { content_type: content_type(path).unwrap_or("application/octet-stream"), etag, body, gzip: None }
    }

    fn with_gzip(mut self) -> File {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        let packed =
            encoder.write_all(&self.body).and_then(|()| encoder.finish()).expect("writing to a Vec cannot fail");
        self.gzip = (packed.len() < self.body.len()).then(|| packed.into());
        self
    }
}

/// Returns the content type for a path with a known extension.
fn content_type(path: &str) -> Option<&'static str> {
    let (_, extension) = path.rsplit('/').next()?.rsplit_once('.')?;
    TYPES.iter().find(|(known, _)| extension.eq_ignore_ascii_case(known)).map(|(_, content_type)| *content_type)
}

/// The source of the UI's files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Files {
    /// In the binary.
    Embedded,
    /// In a directory, read on every request. Symlinks may point outside it, but request paths
    /// cannot.
    Directory(PathBuf),
}

impl Files {
    /// Returns the file at a percent-decoded path relative to the UI root, if it exists.
    pub async fn find(&self, path: &str) -> Option<File> {
        match self {
            Files::Embedded => PREPARED_FILES.get(path).cloned(),
            Files::Directory(dir) => read(dir, path).await,
        }
    }

    /// Returns `index.html` for the raw request `path`, with a `<base>` element that points to the
    /// UI root and with `settings` injected into its head. Returns `None` if the path looks like a
    /// missing asset or there is no `index.html`.
    pub async fn page(&self, path: &str, settings: &Value) -> Option<File> {
        let depth = path.matches('/').count();
        // Routes that end in a user-chosen name, which may look like a file name, are all deeper.
        if depth < 2 && content_type(path).is_some() {
            return None;
        }
        let page = self.find(PAGE).await?;
        let html = String::from_utf8_lossy(&page.body);
        let Some((before, after)) = html.split_once("<head>").filter(|_| !html.contains("<base ")) else {
            return Some(page);
        };
        let base = if depth == 0 { "./".to_owned() } else { "../".repeat(depth) };
        let settings = attribute(&settings.to_string());
        let head = format!("<head>\n<base href=\"{base}\">\n<meta name=\"settings\" content=\"{settings}\">");
        Some(File::new(PAGE, [before, &head, after].concat().into()))
    }
}

/// Escapes a string for a double-quoted HTML attribute.
fn attribute(text: &str) -> String {
    text.replace('&', "&amp;").replace('"', "&quot;").replace('<', "&lt;").replace('>', "&gt;")
}

/// Reads a file from a directory, rejecting path traversal.
async fn read(dir: &Path, path: &str) -> Option<File> {
    let is_unsafe = |part: &str| matches!(part, "" | "." | "..") || part.contains('\0');
    if path.split('/').any(is_unsafe) {
        return None;
    }
    Some(File::new(path, content(&dir.join(path)).await?.into()))
}

/// Reads a regular file of at most [`MAX_FILE_BYTES`].
async fn content(file_path: &Path) -> Option<Vec<u8>> {
    let metadata = tokio::fs::metadata(file_path).await.ok()?;
    if !metadata.is_file() || metadata.len() > MAX_FILE_BYTES {
        return None;
    }
    tokio::fs::read(file_path).await.ok()
}

/// Concatenates scripts, each in its own function scope. Returns `None` if one cannot be read.
pub async fn scripts(paths: &[String]) -> Option<File> {
    let mut all = Vec::new();
    for file_path in paths {
        all.extend_from_slice(b"(function () {\n");
        all.extend(content(Path::new(file_path)).await?);
        all.extend_from_slice(b"\n})();\n");
    }
    Some(File::new(SCRIPTS, all.into()))
}

#[cfg(test)]
mod tests;
