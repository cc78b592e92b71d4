//! How an agent serves the web UI: static files, the index page, headers, custom paths and
//! `ui_config.dir` (`docs/ui.md`).

use crate::support::*;
use flate2::read::GzDecoder;
use std::io::Read;

/// Returns the settings embedded in the page's head.
fn settings(page: &str) -> serde_json::Value {
    let (_, rest) = page.split_once("<meta name=\"settings\" content=\"").expect("settings");
    let (text, _) = rest.split_once("\">").expect("their end");
    serde_json::from_str(&text.replace("&quot;", "\"").replace("&amp;", "&")).expect("JSON")
}

/// Returns the path of one of the page's stylesheets.
fn stylesheet_path(agent: &TestAgent) -> String {
    let page = agent.get("/ui/").text();
    let name = regex::Regex::new(r#"href="([^"]+\.css)""#).expect("a pattern").captures(&page).expect("a style sheet");
    format!("/ui/{}", &name[1])
}

#[test]
fn every_ui_path_serves_a_file_or_the_index_page() {
    let agent = dev().arg("-datacenter=lab").start();
    // (target, status, content type, expected `<base href>`)
    let cases = [
        ("/ui/", 200, "text/html; charset=utf-8", "./"),
        ("/ui/index.html", 200, "text/html; charset=utf-8", "./"),
        ("/ui/lab/services", 200, "text/html; charset=utf-8", "../"),
        ("/ui/lab/kv/a//b%2Fc/%01/d.js?x=/", 200, "text/html; charset=utf-8", "../../../../../../"),
        (&stylesheet_path(&agent), 200, "text/css; charset=utf-8", ""),
        ("/ui/nothing.js", 404, "text/plain; charset=utf-8", ""),
    ];
    for (target, status, content_type, base) in cases {
        let response = agent.get(target);
        assert_eq!((response.status, response.header("content-type")), (status, Some(content_type)), "{target}");
        let head = format!("<head>\n<base href=\"{base}\">\n");
        assert_eq!(response.text().contains(&head), !base.is_empty(), "{target}: {}", response.text());
    }
    let page_settings = settings(&agent.get("/ui/").text());
    assert_eq!(
        (&page_settings["Datacenter"], &page_settings["ACLsEnabled"], &page_settings["API"]),
        (&"lab".into(), &false.into(), &"../v1/".into())
    );
    let wrong = agent.put("/ui/", "x");
    assert_eq!((wrong.status, wrong.header("allow")), (405, Some("GET,HEAD")));
}

#[test]
fn ui_files_have_gzip_etags_and_a_strict_csp() {
    let agent =
        dev().file("headers.hcl", "http_config { response_headers { referrer-policy = \"no-referrer\" } }").start();
    let sheet = stylesheet_path(&agent);
    let plain = agent.get(&sheet);
    let compressed = agent.send_with("GET", &sheet, &[("Accept-Encoding", "gzip")], "");
    let mut text = Vec::new();
    GzDecoder::new(&compressed.body[..]).read_to_end(&mut text).expect("gzip");
    assert!(text == plain.body && compressed.body.len() < plain.body.len());
    assert_eq!(compressed.header("vary"), Some("Accept-Encoding"));
    let etag = compressed.header("etag").expect("a tag");
    assert_eq!(plain.header("etag"), Some(etag));
    let revalidated = agent.send_with("GET", &sheet, &[("If-None-Match", &format!("\"other\", {etag}"))], "");
    assert_eq!((revalidated.status, revalidated.body.len(), revalidated.header("etag")), (304, 0, Some(etag)));
    for target in ["/ui/", "/ui/dc1/nodes", &sheet] {
        let response = agent.get(target);
        let policy = response.header("content-security-policy").expect("a policy");
        assert!(policy.starts_with("default-src 'none'; script-src 'self'") && !policy.contains("unsafe"), "{policy}");
        let others = ["x-content-type-options", "cache-control", "referrer-policy"].map(|name| response.header(name));
        assert_eq!(others, [Some("nosniff"), Some("no-cache"), Some("no-referrer")], "{target}");
    }
    assert_eq!(agent.get("/v1/status/leader").header("content-security-policy"), None, "the API gets no CSP header");
}

#[test]
fn ui_dir_replaces_the_built_in_ui() {
    let dir = tempfile::tempdir().expect("a directory");
    let files = dir.path().join("pages");
    std::fs::create_dir(&files).expect("created");
    std::fs::write(dir.path().join("secret.txt"), "secret").expect("written");
    let agent = dev().arg(format!("-ui-dir={}", files.display())).start();
    let missing = agent.get("/ui/");
    assert_eq!(missing.status, 404);
    assert!(missing.text().contains("index.html in ui_config.dir"), "{}", missing.text());
    std::fs::write(files.join("index.html"), "<head><title>mine</title>").expect("written");
    std::fs::write(files.join("a.js"), "let a;").expect("written");
    assert!(agent.get("/ui/dc1/services").text().contains("<title>mine</title>"), "no restart is needed");
    let script = agent.get("/ui/a.js");
    assert_eq!(
        (script.text().as_str(), script.header("content-type")),
        ("let a;", Some("text/javascript; charset=utf-8"))
    );
    for target in ["/ui/../secret.txt", "/ui/%2e%2e/secret.txt", "/ui/..%2Fsecret.txt", "/ui//../secret.txt"] {
        assert!(!agent.get(target).text().contains("secret"), "{target}");
    }
    assert_eq!(agent.get(&stylesheet_path(&dev().start())).status, 404, "nothing of the built-in pages is left");
}

#[test]
fn content_path_also_prefixes_the_api_and_its_redirects() {
    let agent = dev().arg("-ui-content-path=/tools/consul").start();
    // Target, Location.
    let cases = [
        ("/", "tools/consul/"),
        ("/tools/consul?a=b", "consul/?a=b"),
        ("/tools/v1/kv", "/tools/v1/kv/"),
        ("/tools/v1//status/leader", "/tools/v1/status/leader"),
    ];
    for (target, location) in cases {
        let response = agent.get(target);
        assert_eq!((response.status, response.header("location")), (301, Some(location)), "{target}");
    }
    let page = agent.get("/tools/consul/dc1/services");
    assert!(page.text().contains("<base href=\"../\">"), "{}", page.text());
    agent.put_ok("/tools/v1/kv/a//b", "1");
    assert_eq!(agent.get("/v1/kv/a//b?raw").text(), "1");
    for outside_path in ["/ui/", "/other/v1/status/leader", "/tools/", "/tools/v2/x"] {
        assert_eq!(agent.get(outside_path).status, 404, "{outside_path}");
    }
}

#[test]
fn ui_at_the_root_does_not_shadow_the_api() {
    let agent = dev().arg("-ui-content-path=/").start();
    assert_eq!(settings(&agent.get("/").text())["API"], "v1/");
    assert_eq!(agent.get("/dc1/services").status, 200);
    assert_eq!(agent.get("/v1/status/leader").status, 200);
    assert_eq!(agent.get("/v1/nope").status, 404);
    assert!(agent.get("/robots.txt").text().contains("Disallow: *"));
}

#[test]
fn disabled_ui_serves_nothing() {
    let agent = server().start();
    assert!(agent.get("/").text().starts_with("Consul Agent: UI disabled"));
    for target in ["/ui/", "/ui", "/ui/index.html", "/robots.txt"] {
        assert_eq!(agent.get(target).status, 404, "{target}");
    }
}
