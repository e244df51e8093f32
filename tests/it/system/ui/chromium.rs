//! Drives headless Chromium through the `DevTools` protocol: NUL-terminated JSON messages over two pipes.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{ChildStdin, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Instant;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use corediscover_host::files::{MODE_PRIVATE, write_atomic};
use serde_json::{Value, json};

use crate::support::{Running, TIMEOUT, bare_command, eventually};

/// Chromium reads requests from file descriptor 3 and writes responses to 4.
const START: &str = r#"exec chromium "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1"#;
const MISSING: &str = "chromium does not respond; is it installed?";
const FLAGS: &[&str] = &[
    "--headless",
    "--remote-debugging-pipe",
    "--window-size=1280,900",
    "--no-first-run",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    // Chromium does not start as root without this flag. It only loads our own pages.
    "--no-sandbox",
    // Prevent traffic to other hosts.
    "--disable-background-networking",
    "--disable-component-update",
];
/// Resolver rules that make every host name lookup fail.
const NO_NAMES: &str = "MAP * ~NOTFOUND , EXCLUDE 127.*";

/// A browser with one page.
pub(crate) struct Page {
    _process: Running,
    requests: ChildStdin,
    answers: Receiver<Value>,
    session: Option<String>,
    /// The id of the last request.
    last: u64,
    /// Uncaught exceptions and Content Security Policy violations.
    pub(crate) troubles: Vec<String>,
    _profile: tempfile::TempDir,
}

impl Page {
    /// Starts a browser, and waits until it has loaded `url`.
    pub(crate) fn open(url: &str) -> Self {
        let mut page = Self::start(NO_NAMES);
        page.navigate(url);
        // Chromium confirms a navigation before it has parsed the document.
        page.until("document.readyState === 'complete'");
        page
    }

    /// Starts a browser with an empty page, for which all names below `.test` resolve to this address.
    pub(super) fn resolving_test_names_to(address: Ipv4Addr) -> Self {
        Self::start(&format!("MAP *.test {address} , {NO_NAMES}"))
    }

    fn start(resolver_rules: &str) -> Self {
        let profile = tempfile::tempdir().unwrap();
        let dir = format!("--user-data-dir={}", profile.path().display());
        let mut command = bare_command("sh");
        command.args(["-c", START, "sh", &dir]).args(FLAGS).env("HOME", profile.path());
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
        // The browser has a second tab. A page behind it draws no frames, so scripts that wait for one would never end.
        page.call("Emulation.setFocusEmulationEnabled", json!({ "enabled": true }));
        page
    }

    /// Starts loading a URL.
    pub(crate) fn navigate(&mut self, url: &str) {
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
        // Events arrive on the same pipe, and must not extend the wait.
        let start = Instant::now();
        loop {
            let answer = self.answers.recv_timeout(TIMEOUT.saturating_sub(start.elapsed()));
            let mut answer = answer.map_err(|error| format!("{MISSING}: {error}"))?;
            if answer["id"] == self.last {
                let error = &answer["error"];
                return if error.is_null() { Ok(answer["result"].take()) } else { Err(error.to_string()) };
            }
            let is_trouble = match answer["method"].as_str() {
                Some("Runtime.exceptionThrown") => true,
                // Ignore network entries: Chromium also logs the 404 for a missing key.
                Some("Log.entryAdded") => answer["params"]["entry"]["source"] != "network",
                _ => false,
            };
            if is_trouble {
                self.troubles.push(answer["params"].to_string());
            }
        }
    }

    /// Evaluates a JavaScript expression in the page.
    pub(crate) fn value(&mut self, code: &str) -> Result<Value, String> {
        let parameters = json!({ "expression": code, "returnByValue": true, "awaitPromise": true });
        let mut answer = self.try_call("Runtime.evaluate", parameters)?;
        let exception = &answer["exceptionDetails"];
        if exception.is_null() { Ok(answer["result"]["value"].take()) } else { Err(exception.to_string()) }
    }

    /// Waits until a JavaScript expression is truthy. Errors are ignored, because they can occur while the
    /// page loads.
    #[track_caller]
    pub(crate) fn until(&mut self, code: &str) {
        let whole = format!("Boolean({code})");
        eventually(TIMEOUT, code, || (self.value(&whole) == Ok(Value::Bool(true))).then_some(()));
    }

    /// Sets the window width and the preferred colour scheme.
    pub(super) fn set_display(&mut self, width: u32, dark: bool) {
        let size = json!({ "width": width, "height": 800, "deviceScaleFactor": 1, "mobile": width < 500 });
        self.call("Emulation.setDeviceMetricsOverride", size);
        let value = if dark { "dark" } else { "light" };
        let feature = json!({ "name": "prefers-color-scheme", "value": value });
        self.call("Emulation.setEmulatedMedia", json!({ "features": [feature] }));
    }

    /// Presses a key, and returns the label or text of the element that then has the focus.
    pub(super) fn press(&mut self, key: &str) -> String {
        // Chromium needs the virtual key code to perform the key's default action.
        let number = match key {
            "Tab" => 9,
            "Enter" => 13,
            "End" => 35,
            "ArrowDown" => 40,
            other => panic!("no key code is defined for {other}"),
        };
        let text = if key == "Enter" { "\r" } else { "" };
        for kind in ["keyDown", "keyUp"] {
            let event = json!({ "type": kind, "key": key, "code": key, "windowsVirtualKeyCode": number, "text": text });
            self.call("Input.dispatchKeyEvent", event);
        }
        let focus = "(at => at.labels?.[0]?.textContent ?? at.textContent)(document.activeElement).trim()";
        self.value(focus).unwrap().as_str().unwrap().to_owned()
    }

    /// Types text into the focused element.
    pub(super) fn write(&mut self, text: &str) {
        self.call("Input.insertText", json!({ "text": text }));
    }

    /// Returns the roles of the focusable elements that have no accessible name.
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
        // Ignore the document itself, and `main`, which receives the focus when the view changes.
        roles.filter(|role| !["RootWebArea", "main"].contains(&role.as_str())).collect()
    }
}

impl Drop for Page {
    /// Saves a screenshot if the test failed.
    #[allow(clippy::print_stdout, reason = "`cargo test` captures the output and shows it on failure")]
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
            println!("---- screenshot: {}", path.display());
        }
    }
}
