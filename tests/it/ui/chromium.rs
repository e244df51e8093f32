//! Headless Chromium, driven through its `DevTools` protocol: JSON texts that end in a zero byte, over two pipes.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{ChildStdin, Stdio};
use std::sync::mpsc::{Receiver, channel};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use corediscover::host::files::{MODE_PRIVATE, write_atomic};
use serde_json::{Value, json};

use crate::support::{PATIENCE, Running, bare_command, eventually};

/// Chromium reads requests from descriptor 3 and writes answers to 4.
const START: &str = r#"exec chromium "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1"#;
const MISSING: &str = "chromium does not answer; is it installed?";
const FLAGS: &[&str] = &[
    "--headless",
    "--remote-debugging-pipe",
    "--no-first-run",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    // It does not start for root otherwise, and sees only our own page.
    "--no-sandbox",
    // Nothing leaves this machine.
    "--disable-background-networking",
    "--disable-component-update",
];
/// No host name resolves.
const NO_NAMES: &str = "MAP * ~NOTFOUND , EXCLUDE 127.*";

/// A browser with one page.
pub(super) struct Page {
    _process: Running,
    requests: ChildStdin,
    answers: Receiver<Value>,
    session: Option<String>,
    /// The id of the last request.
    last: u64,
    /// Exceptions, and what the page's policy has forbidden.
    pub(super) troubles: Vec<String>,
    _profile: tempfile::TempDir,
}

impl Page {
    /// Starts a browser that opens this address.
    pub(super) fn open(url: &str) -> Self {
        let mut page = Self::start(NO_NAMES);
        page.navigate(url);
        page
    }

    /// Starts a browser with an empty page, for which all names below `.test` resolve to this address.
    pub(super) fn resolving_test_names_to(address: Ipv4Addr) -> Self {
        Self::start(&format!("MAP *.test {address} , {NO_NAMES}"))
    }

    fn start(resolver_rules: &str) -> Self {
        let profile = tempfile::tempdir().unwrap();
        let folder = format!("--user-data-dir={}", profile.path().display());
        let mut command = bare_command("sh");
        command.args(["-c", START, "sh", &folder]).args(FLAGS).env("HOME", profile.path());
        command.arg(format!("--host-resolver-rules={resolver_rules}"));
        let started = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = started.expect("a shell starts");
        let (requests, output) = (child.stdin.take().unwrap(), child.stdout.take().unwrap());
        let (sender, answers) = channel();
        std::thread::spawn(move || {
            for text in BufReader::new(output).split(0).map_while(Result::ok) {
                // The test may have ended.
                if sender.send(serde_json::from_slice(&text).unwrap()).is_err() {
                    return;
                }
            }
        });
        let mut page = Self {
            _process: Running::of("chromium", child),
            requests,
            answers,
            session: None,
            last: 0,
            troubles: Vec::new(),
            _profile: profile,
        };
        let target = page.call("Target.createTarget", json!({ "url": "about:blank" }));
        let target = json!({ "targetId": target["targetId"], "flatten": true });
        let attached = page.call("Target.attachToTarget", target);
        page.session = attached["sessionId"].as_str().map(str::to_owned);
        for domain in ["Page", "Runtime", "Log", "Accessibility"] {
            page.call(&format!("{domain}.enable"), json!({}));
        }
        page
    }

    /// Begins to load a URL.
    pub(super) fn navigate(&mut self, url: &str) {
        self.call("Page.navigate", json!({ "url": url }));
    }

    fn call(&mut self, method: &str, parameters: Value) -> Value {
        self.try_call(method, parameters).unwrap_or_else(|error| panic!("{method}: {error}"))
    }

    fn try_call(&mut self, method: &str, parameters: Value) -> Result<Value, String> {
        self.last += 1;
        let mut request = json!({ "id": self.last, "method": method, "params": parameters });
        if let Some(session) = &self.session {
            request["sessionId"] = session.as_str().into();
        }
        let text = format!("{request}\0");
        self.requests.write_all(text.as_bytes()).map_err(|error| format!("{MISSING}: {error}"))?;
        loop {
            let answer = self.answers.recv_timeout(PATIENCE);
            let mut answer = answer.map_err(|error| format!("{MISSING}: {error}"))?;
            if answer["id"] == self.last {
                let error = &answer["error"];
                return if error.is_null() { Ok(answer["result"].take()) } else { Err(error.to_string()) };
            }
            let is_trouble = match answer["method"].as_str() {
                Some("Runtime.exceptionThrown") => true,
                // A key that is not there is a 404, which Chromium logs too.
                Some("Log.entryAdded") => answer["params"]["entry"]["source"] != "network",
                _ => false,
            };
            if is_trouble {
                self.troubles.push(answer["params"].to_string());
            }
        }
    }

    /// The value of an expression in the page.
    pub(super) fn value(&mut self, code: &str) -> Result<Value, String> {
        let parameters = json!({ "expression": code, "returnByValue": true, "awaitPromise": true });
        let mut answer = self.try_call("Runtime.evaluate", parameters)?;
        let exception = &answer["exceptionDetails"];
        if exception.is_null() { Ok(answer["result"]["value"].take()) } else { Err(exception.to_string()) }
    }

    /// Waits until an expression in the page is true. While a page is being loaded, it may fail.
    #[track_caller]
    pub(super) fn until(&mut self, code: &str) {
        let whole = format!("Boolean({code})");
        eventually(PATIENCE, code, || (self.value(&whole) == Ok(Value::Bool(true))).then_some(()));
    }

    /// Sets the size of the window, and whether its user likes it dark.
    pub(super) fn look(&mut self, width: u32, dark: bool) {
        let size = json!({ "width": width, "height": 800, "deviceScaleFactor": 1, "mobile": width < 500 });
        self.call("Emulation.setDeviceMetricsOverride", size);
        let value = if dark { "dark" } else { "light" };
        let feature = json!({ "name": "prefers-color-scheme", "value": value });
        self.call("Emulation.setEmulatedMedia", json!({ "features": [feature] }));
    }

    /// Presses a key, and returns what has the focus then: its name, or its text.
    pub(super) fn press(&mut self, key: &str) -> String {
        // By this number Chromium knows what the key does.
        let number = match key {
            "Tab" => 9,
            "Enter" => 13,
            "End" => 35,
            "ArrowDown" => 40,
            other => panic!("the number of {other} is not known here"),
        };
        let text = if key == "Enter" { "\r" } else { "" };
        for kind in ["keyDown", "keyUp"] {
            let event = json!({ "type": kind, "key": key, "code": key, "windowsVirtualKeyCode": number, "text": text });
            self.call("Input.dispatchKeyEvent", event);
        }
        let focus = "(at => at.labels?.[0]?.textContent ?? at.textContent)(document.activeElement).trim()";
        self.value(focus).unwrap().as_str().unwrap().to_owned()
    }

    /// Types a text where the focus is.
    pub(super) fn write(&mut self, text: &str) {
        self.call("Input.insertText", json!({ "text": text }));
    }

    /// The roles of what can have the focus and has no name for a screen reader.
    pub(super) fn nameless(&mut self) -> Vec<String> {
        let tree = self.call("Accessibility.getFullAXTree", json!({}));
        let can_focus = |node: &&Value| {
            let mut properties = node["properties"].as_array().into_iter().flatten();
            node["ignored"] == false
                && properties
                    .any(|property| property["name"] == "focusable" && property["value"]["value"] == true)
        };
        let nodes = tree["nodes"].as_array().unwrap().iter().filter(can_focus);
        let nameless = nodes.filter(|node| node["name"]["value"].as_str().is_none_or(str::is_empty));
        let roles = nameless.map(|node| node["role"]["value"].as_str().unwrap().to_owned());
        // The whole page, and the place to which the focus goes with a new view.
        roles.filter(|role| !["RootWebArea", "main"].contains(&role.as_str())).collect()
    }
}

impl Drop for Page {
    /// If the test fails, there is a picture of the page.
    #[allow(clippy::print_stdout, reason = "captured by `cargo test` until it is wanted")]
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        let taken = self.try_call("Page.captureScreenshot", json!({ "format": "png" }));
        let picture = taken.ok().and_then(|taken| STANDARD.decode(taken["data"].as_str()?).ok());
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join("ui.png");
        if let Some(picture) = picture
            && write_atomic(&path, &picture, MODE_PRIVATE).is_ok()
        {
            println!("---- the page: {}", path.display());
        }
    }
}
