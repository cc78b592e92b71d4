//! A minimal WebDriver client for Chromium. Tests use real clicks and key presses, and assert on
//! the visible text.

use super::*;
use serde_json::{Value, json};
use std::io::Read;
use std::process::ChildStdout;

/// The host name under which the browser reaches the agent. Unlike a loopback address, it is not a
/// secure context over plain HTTP, so APIs such as the clipboard are unavailable.
pub const HOST: &str = "agent.test";

/// The WebDriver key for an element reference.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";

/// WebDriver codes for special keys.
pub mod keys {
    pub const ENTER: &str = "\u{e007}";
    pub const CONTROL: &str = "\u{e009}";
    pub const ESCAPE: &str = "\u{e00c}";
    pub const DOWN: &str = "\u{e015}";
}

/// A headless browser, killed on drop.
pub struct Browser {
    driver: Child,
    address: String,
    session: String,
    _output: BufReader<ChildStdout>,
    _profile: tempfile::TempDir,
}

fn start_driver() -> Option<(Child, BufReader<ChildStdout>, u16)> {
    let mut command = Command::new("chromedriver");
    command.args(["--port=0", "--log-level=SEVERE"]).stdout(Stdio::piped());
    let mut driver = command.spawn().expect("start chromedriver");
    let mut output = BufReader::new(driver.stdout.take().expect("stdout is piped"));
    let port = output.by_ref().lines().map_while(Result::ok).find_map(|line| {
        let port = line.strip_prefix("ChromeDriver was started successfully on port ")?;
        port.trim_end_matches('.').parse::<u16>().ok()
    });
    if port.is_none() {
        let _ = (driver.kill(), driver.wait());
    }
    port.map(|port| (driver, output, port))
}

impl Browser {
    /// Starts a browser that resolves [`HOST`] to `address`. Calls [`skip`] and returns `None` if
    /// Chromium or ChromeDriver is not installed.
    pub fn start(address: &str) -> Option<Browser> {
        let chromium =
            ["/usr/bin/chromium", "/usr/bin/google-chrome"].into_iter().find(|path| Path::new(path).exists());
        let chromium = or_skip(chromium, "chromium is not installed")?;
        if !require_program("chromedriver") {
            return None;
        }
        // Retry, because chromedriver exits if its chosen port is taken for either IPv4 or IPv6.
        let (driver, output, port) = wait_for("chromedriver to report its port", start_driver);
        let profile = tempfile::tempdir().expect("a temporary directory");
        let driver_address = format!("127.0.0.1:{port}");
        let mut browser =
            Browser { driver, address: driver_address, session: String::new(), _output: output, _profile: profile };
        let arguments = [
            "--headless=new".to_owned(),
            "--no-sandbox".to_owned(),
            "--disable-gpu".to_owned(),
            "--disable-background-networking".to_owned(),
            "--window-size=1280,900".to_owned(),
            format!("--user-data-dir={}", browser._profile.path().display()),
            // Keep all traffic on this machine.
            format!("--host-resolver-rules=MAP {HOST} {address}, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"),
        ];
        let options = json!({ "binary": chromium, "args": arguments });
        let capabilities = json!({ "capabilities": { "alwaysMatch": { "goog:chromeOptions": options } } });
        let session = browser.call("POST", "", &capabilities);
        browser.session = format!("/{}", session["sessionId"].as_str().expect("a session"));
        Some(browser)
    }

    /// Sends a WebDriver command and returns its value. Panics on error.
    #[track_caller]
    fn call(&self, method: &str, command: &str, body: &Value) -> Value {
        let target = format!("/session{}{command}", self.session);
        let response = request(&self.address, method, &target, &[], body.to_string().as_bytes());
        let response = response.unwrap_or_else(|error| panic!("{method} {target}: {error}"));
        assert_eq!(response.status, 200, "{method} {target}: {}", response.text());
        response.json()["value"].take()
    }

    /// Opens a path of the agent.
    #[track_caller]
    pub fn open(&self, path: &str) {
        self.call("POST", "/url", &json!({ "url": format!("http://{HOST}:8500{path}") }));
    }

    /// Opens a new tab and switches to it.
    #[track_caller]
    pub fn new_tab(&self) {
        let tab = self.call("POST", "/window/new", &json!({ "type": "tab" }));
        self.call("POST", "/window", &json!({ "handle": tab["handle"] }));
    }

    /// Logs in with the management token.
    #[track_caller]
    pub fn log_in(&self) {
        self.open("/ui/dc1/acls");
        self.fill("Token secret ID", MANAGEMENT);
        self.press(&[keys::ENTER]);
        self.wait_for_text(&["Initial Management Token"]);
    }

    /// Stubs `fetch` in pages opened from now on: requests whose URL contains `part` get the
    /// JavaScript expression `body` as their response, and blocking queries for it never return.
    /// This avoids registering large data sets.
    #[track_caller]
    pub fn stub_response(&self, part: &str, body: &str) {
        let script = format!(
            "{{ const original = fetch; window.fetch = (url, options) => !String(url).includes({part:?}) ? original(url, options) \
             : String(url).includes('index=') ? new Promise((_, end) => options.signal.addEventListener('abort', end)) \
             : Promise.resolve(new Response(JSON.stringify({body}), {{ headers: {{ 'X-Consul-Index': '7' }} }})) }}"
        );
        self.command("Page.addScriptToEvaluateOnNewDocument", json!({ "source": script }));
    }

    /// Runs a script in the page and returns its result.
    #[track_caller]
    pub fn run(&self, script: &str, arguments: Value) -> Value {
        self.call("POST", "/execute/sync", &json!({ "script": script, "args": arguments }))
    }

    /// Returns the visible text with whitespace collapsed.
    #[track_caller]
    pub fn text(&self) -> String {
        let text = self.run("return document.body.innerText", json!([]));
        text.as_str().unwrap_or_default().split_whitespace().collect::<Vec<_>>().join(" ")
    }

    /// Returns the path and query of the current URL.
    #[track_caller]
    pub fn path(&self) -> String {
        self.run("return location.pathname + location.search", json!([])).as_str().unwrap_or_default().to_owned()
    }

    /// Waits until all these strings are visible.
    #[track_caller]
    pub fn wait_for_text(&self, strings: &[&str]) {
        self.until(&format!("{strings:?}"), |text| strings.iter().all(|word| text.contains(word)));
    }

    /// Waits until none of these strings is visible.
    #[track_caller]
    pub fn wait_for_no_text(&self, strings: &[&str]) {
        self.until(&format!("no {strings:?}"), |text| !strings.iter().any(|word| text.contains(word)));
    }

    #[track_caller]
    fn until(&self, what: &str, predicate: impl Fn(&str) -> bool) {
        let start = Instant::now();
        loop {
            let text = self.text();
            if predicate(&text) {
                return;
            }
            assert!(
                start.elapsed() < WAIT_TIMEOUT,
                "timed out waiting for {what} at {}; page text: {text}",
                self.path()
            );
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Waits for a visible element that matches `selector` and has exactly this text or label.
    #[track_caller]
    fn find(&self, selector: &str, name: &str) -> Value {
        // Scroll to the center so that no sticky element covers it.
        const FIND: &str = "const [selector, name] = arguments; \
             const names = one => [one.innerText.trim(), one.getAttribute('aria-label'), one.labels?.[0]?.innerText.trim()]; \
             const fits = one => one.checkVisibility() && (!name || names(one).includes(name)); \
             const found = [...document.querySelectorAll(selector)].find(fits); \
             found?.scrollIntoView({ block: 'center' }); \
             return found";
        wait_for(&format!("{selector} {name:?}"), || {
            let element = self.run(FIND, json!([selector, name]));
            element[ELEMENT].is_string().then(|| element[ELEMENT].clone())
        })
    }

    /// Clicks the link, button or label with this text.
    #[track_caller]
    pub fn click(&self, name: &str) {
        let element = self.find("a, button, summary, label, .button", name);
        self.call("POST", &format!("/element/{}/click", element.as_str().expect("a reference")), &json!({}));
    }

    /// Replaces the content of the field with this label.
    #[track_caller]
    pub fn fill(&self, label: &str, text: &str) {
        let element = self.find("input, textarea", label);
        let endpoint = format!("/element/{}", element.as_str().expect("a reference"));
        self.call("POST", &format!("{endpoint}/clear"), &json!({}));
        self.call("POST", &format!("{endpoint}/value"), &json!({ "text": text }));
    }

    /// Selects an option by its text.
    #[track_caller]
    pub fn choose(&self, label: &str, option: &str) {
        let element = self.find("select", label);
        self.call(
            "POST",
            &format!("/element/{}/value", element.as_str().expect("a reference")),
            &json!({ "text": option }),
        );
    }

    /// Selects a file in a file input.
    #[track_caller]
    pub fn choose_file(&self, label: &str, file: &Path) {
        let element = self.find("input[type=file]", label);
        let endpoint = format!("/element/{}/value", element.as_str().expect("a reference"));
        self.call("POST", &endpoint, &json!({ "text": file.display().to_string() }));
    }

    /// Sets the download directory.
    #[track_caller]
    pub fn download_to(&self, dir: &Path) {
        self.command(
            "Browser.setDownloadBehavior",
            json!({ "behavior": "allow", "downloadPath": dir.display().to_string() }),
        );
    }

    /// Presses a key combination and releases it.
    #[track_caller]
    pub fn press(&self, keys: &[&str]) {
        let event = |kind: &str, key: &&str| json!({ "type": kind, "value": key });
        let events = keys.iter().map(|key| event("keyDown", key));
        let events: Vec<Value> = events.chain(keys.iter().rev().map(|key| event("keyUp", key))).collect();
        self.call("POST", "/actions", &json!({ "actions": [{ "type": "key", "id": "keyboard", "actions": events }] }));
    }

    /// Sends a Chrome DevTools Protocol command, for features that WebDriver lacks.
    #[track_caller]
    pub fn command(&self, name: &str, parameters: Value) -> Value {
        self.call("POST", "/goog/cdp/execute", &json!({ "cmd": name, "params": parameters }))
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = request(&self.address, "DELETE", &format!("/session{}", self.session), &[], &[]);
        let _ = self.driver.kill();
        let _ = self.driver.wait();
    }
}
