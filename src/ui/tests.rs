use super::*;
use regex::Regex;
use serde_json::json;

/// Size budgets: the gzipped first load, and the assets embedded in the binary.
const MAX_GZIP_BYTES: usize = 100 << 10;
const MAX_EMBEDDED_BYTES: usize = 300 << 10;

fn text(body: &[u8]) -> &str {
    std::str::from_utf8(body).expect("text")
}

/// Resolves a relative URL against a file's path.
fn resolve(from: &str, address: &str) -> String {
    let mut parts: Vec<&str> = from.split('/').collect();
    parts.pop();
    for part in address.split('/') {
        match part {
            "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    parts.join("/")
}

#[test]
fn every_referenced_asset_exists() {
    let named = [
        ("html", r#"<(?:script|link|img)[^>]*\s(?:src|href)="([^"]+)""#),
        ("js", r#"(?m)^\s*(?:import|export)\b[^;=("']*["']([^"']+)["']"#),
        ("js", r#"\bimport\(\s*["']([^"']+)["']"#),
        ("css", r#"(?:@import\s+|url\(\s*)["']?([^"')]+)"#),
    ];
    let mut missing = Vec::new();
    for (path, body) in EMBEDDED {
        for (extension, pattern) in named.iter().filter(|(extension, _)| path.ends_with(&format!(".{extension}"))) {
            for found in Regex::new(pattern).unwrap().captures_iter(text(body)) {
                let address = &found[1];
                // Imports are relative to the module; URLs in the page are relative to the root.
                let target = resolve(if *extension == "html" { "" } else { path }, address);
                if !address.starts_with("data:") && !PREPARED_FILES.contains_key(target.as_str()) {
                    missing.push(format!("{path} names {address}"));
                }
            }
        }
    }
    assert!(missing.is_empty(), "{}", missing.join("\n"));
    assert!(PREPARED_FILES.contains_key(PAGE));
}

#[test]
fn assets_have_known_types_and_no_external_urls() {
    let external_url = Regex::new(r#"(?:https?:|["'(])//[a-zA-Z0-9]"#).unwrap();
    for (path, body) in EMBEDDED {
        assert!(content_type(path).is_some(), "{path} has no known content type");
        // XML namespace URIs are never fetched.
        let body = text(body).replace("http://www.w3.org/", "");
        assert!(!external_url.is_match(&body), "{path}: {:?}", external_url.find(&body));
    }
}

#[test]
fn index_page_complies_with_the_csp() {
    let forbidden = Regex::new(r#"<style|<script(?:\s[^>]*)?>[^<]|\sstyle="|\son[a-z]+="|javascript:"#).unwrap();
    let (_, page) = EMBEDDED.iter().find(|(path, _)| *path == PAGE).unwrap();
    assert!(!forbidden.is_match(text(page)), "{:?}", forbidden.find(text(page)));
}

#[test]
fn assets_stay_within_size_budgets() {
    let size: usize = PREPARED_FILES.values().map(|file| file.gzip.as_ref().unwrap_or(&file.body).len()).sum();
    assert!(size < MAX_GZIP_BYTES, "the first load takes {size} bytes");
    let embedded: usize = EMBEDDED.iter().map(|(_, body)| body.len()).sum();
    assert!(embedded < MAX_EMBEDDED_BYTES, "the binary has {embedded} bytes of it");
}

#[tokio::test]
async fn index_page_gets_base_url_and_settings() {
    let settings = json!({ "Datacenter": "dc1", "Dashboards": { "a": "<\"&'>" } });
    for (path, base) in [("", "./"), ("dc1", "./"), ("dc1/services", "../"), ("dc1/kv/a%2Fb/c.js", "../../../")] {
        let page = Files::Embedded.page(path, &settings).await.unwrap();
        let html = text(&page.body).to_owned();
        assert!(html.contains(&format!("<head>\n<base href=\"{base}\">\n<meta name=\"settings\"")), "{path}: {html}");
        assert!(html.contains("{&quot;a&quot;:&quot;&lt;\\&quot;&amp;'&gt;&quot;}"), "{html}");
    }
    for path in ["app2.js", "views/nothing.js"] {
        assert!(Files::Embedded.page(path, &settings).await.is_none(), "{path} is a file that is missing");
    }
}

#[tokio::test]
async fn directory_source_rejects_path_traversal() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("ui");
    std::fs::create_dir_all(dir.join("deep")).unwrap();
    std::fs::write(parent.path().join("secret.txt"), "secret").unwrap();
    std::fs::write(dir.join("deep/a.SVG"), "<svg/>").unwrap();
    std::os::unix::fs::symlink("../secret.txt", dir.join("link")).unwrap();
    let files = Files::Directory(dir.clone());
    let found = files.find("deep/a.SVG").await.unwrap();
    assert_eq!((found.content_type, &found.body[..]), ("image/svg+xml", &b"<svg/>"[..]));
    assert_eq!(files.find("link").await.unwrap().body, "secret", "symlinks are followed");
    let absolute = parent.path().join("secret.txt").display().to_string();
    for path in ["", ".", "deep", "deep/", "../secret.txt", "deep/../../secret.txt", "deep//a.SVG", "a\0", &absolute] {
        assert!(files.find(path).await.is_none(), "{path:?}");
    }
    assert!(files.page("", &Value::Null).await.is_none(), "there is no page yet");
    std::fs::write(dir.join(PAGE), "<base href='/x/'><head>").unwrap();
    assert_eq!(
        files.page("a/b", &Value::Null).await.unwrap().body,
        "<base href='/x/'><head>",
        "an existing base element is preserved"
    );
    std::fs::File::create(dir.join("large")).unwrap().set_len(MAX_FILE_BYTES + 1).unwrap();
    assert!(files.find("large").await.is_none());
}
