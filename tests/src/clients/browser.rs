//! Drives web pages in headless Chromium, using the DevTools protocol over a pipe.
//!
//! Invariant: elements are found by their visible text, and each step waits until its element
//! exists. A JavaScript exception in the page fails the test.

use crate::{Node, comes_true, millis_since_epoch, skip, skip_missing, succeeds, wait_until};
use serde_json::{Value, json};
use std::cell::Cell;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError, mpsc};
use std::time::{Duration, SystemTime};
use tempfile::TempDir;

/// Long enough for a browser to start on a busy machine.
const WITHIN: Duration = Duration::from_mins(2);

/// The programs to try. The headless shell lacks Chromium's own user interface, whose start takes
/// more CPU time than most tests.
const PROGRAMS: [&str; 2] = ["chromium-headless-shell", "chromium"];

/// Chromium reads commands from file descriptor 3 and responds on 4. Its sandbox does not work as
/// root.
const START: &str = r#"[ "$(id -u)" = 0 ] && set -- --no-sandbox "$@"
    exec "$0" --headless --remote-debugging-pipe --disable-gpu --disable-dev-shm-usage \
    --no-first-run --disable-background-networking --disable-extensions --no-proxy-server \
    --host-resolver-rules='MAP * ~NOTFOUND, EXCLUDE 127.*' --window-size=1280,900 \
    "$@" about:blank 3<&0 4>&1 </dev/null >&2"#;

/// JavaScript helpers for each step. `front` is the topmost open dialog, or else the page. `find`
/// and `field` search within it.
const FINDERS: &str = "const front = [document.body, ...document.querySelectorAll('dialog[open]')].at(-1);
    const find = (kinds, words) => [...front.querySelectorAll(kinds)].find((one) =>
        !one.disabled && [one.ariaLabel, ...[...one.childNodes].map((part) => part.nodeValue)].includes(words));
    const field = (label) => find('label', label)?.control ?? find('input, select', label);";

/// Runs in each new page. A page learns of a new fragment in its address a little later than the
/// browser. Steps wait for that, or they would act on the previous view.
const TRACK_MOVES: &str = "
    navigation.addEventListener('navigate', ({hashChange}) => window.isMoving ||= hashChange);
    addEventListener('hashchange', () => window.isMoving = false);";

/// Allows one browser at a time, because several would starve other tests of CPU.
static BROWSER_LOCK: Mutex<()> = Mutex::new(());

/// A browser with one tab, in the time zone Asia/Shanghai. It exits on drop.
#[derive(Debug)]
pub struct Browser {
    process: Child,
    messages: mpsc::Receiver<Value>,
    calls: Cell<u64>,
    session: Option<Value>,
    home: TempDir,
    _guard: MutexGuard<'static, ()>,
}

impl Browser {
    /// Starts a browser that prefers `language`. If Chromium is not installed, marks the test as
    /// skipped and returns `None`.
    pub fn with_language(language: &str) -> Option<Self> {
        if std::env::var("LD_PRELOAD").is_ok_and(|libraries| libraries.contains("faketime")) {
            skip("Chromium is too slow under libfaketime");
            return None;
        }

        let guard = BROWSER_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        let is_installed = |program: &&str| succeeds(program, &["--version"]);
        let Some(program) = PROGRAMS.into_iter().find(is_installed) else {
            skip_missing(PROGRAMS[0]);
            return None;
        };

        let home = tempfile::tempdir().expect("a temporary directory");
        let downloads = json!({"behavior": "allow", "downloadPath": home.path().join("downloads")});
        let mut process = Command::new("sh")
            .args(["-c", START, program, &format!("--accept-lang={language}")])
            .arg(format!("--user-data-dir={}", home.path().display()))
            .env("TZ", "Asia/Shanghai")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(home.path().join("log")).expect("a file for its log"))
            .spawn()
            .expect("a shell");

        let output = BufReader::new(process.stdout.take().expect("it was piped"));
        let (sender, messages) = mpsc::channel();
        std::thread::spawn(move || {
            let parsed =
                |bytes: std::io::Result<Vec<u8>>| serde_json::from_slice(&bytes.ok()?).ok();
            output.split(0).map_while(parsed).try_for_each(|message| sender.send(message))
        });

        let mut browser =
            Self { process, messages, calls: Cell::new(0), session: None, home, _guard: guard };
        browser.call("Browser.setDownloadBehavior", &downloads);
        let mut tab = browser.call("Target.createTarget", &json!({"url": "about:blank"}));
        tab["flatten"] = true.into();
        browser.session = Some(browser.call("Target.attachToTarget", &tab)["sessionId"].take());
        browser.call("Runtime.enable", &json!({}));
        browser.call("Page.enable", &json!({}));
        browser.call("Page.addScriptToEvaluateOnNewDocument", &json!({"source": TRACK_MOVES}));
        Some(browser)
    }

    /// Moves the browser to the time zone in which it is noon now, so that a test's day cannot end.
    pub fn move_to_noon(&self) {
        let hour = millis_since_epoch(SystemTime::now()) / 3_600_000 % 24;
        // In these names, a positive number is west of Greenwich.
        self.move_to(&format!("Etc/GMT{:+}", hour - 12));
    }

    /// Moves the browser to a time zone, such as `Europe/Berlin`.
    pub fn move_to(&self, zone: &str) {
        self.call("Emulation.setTimezoneOverride", &json!({"timezoneId": zone}));
    }

    /// Gives the page a window of this many CSS pixels across.
    pub fn set_width(&self, width: u32) -> &Self {
        self.set_size(width, 800)
    }

    /// Gives the page a window of this size, in CSS pixels.
    pub fn set_size(&self, width: u32, height: u32) -> &Self {
        let screen =
            json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
        self.call("Emulation.setDeviceMetricsOverride", &screen);
        self
    }

    /// Opens a view of a node's console, such as `orders?pin=alice`.
    pub fn open(&self, node: &Node, view: &str) -> &Self {
        self.visit(&format!("http://{}/console#{view}", node.http_address()))
    }

    /// Opens a view on a node that uses TLS. The browser does not know the test's CA, so it stops
    /// checking certificates.
    pub fn open_over_tls(&self, node: &Node, view: &str) -> &Self {
        self.call("Security.setIgnoreCertificateErrors", &json!({"ignore": true}));
        self.visit(&format!("https://{}/console#{view}", node.http_address()))
    }

    /// Opens any page.
    pub fn visit(&self, url: &str) -> &Self {
        self.call("Page.navigate", &json!({"url": url}));
        self
    }

    /// Makes the requests fail whose URL matches a pattern, such as `*/main.js`.
    pub fn block(&self, pattern: &str) -> &Self {
        self.call("Network.enable", &json!({}));
        self.call("Network.setBlockedURLs", &json!({"urls": [pattern]}));
        self
    }

    /// Reloads the page, which clears its in-memory state.
    #[track_caller]
    pub fn reload(&self) -> &Self {
        self.until("return window.isOld = true");
        self.call("Page.reload", &json!({}));
        self.until("return !window.isOld");
        self
    }

    /// Presses the browser's Back button.
    #[track_caller]
    pub fn back(&self) -> &Self {
        self.until("history.back(); return true");
        self
    }

    /// Waits until the field with this label has this value.
    #[track_caller]
    pub fn sees_in(&self, label: &str, value: &str) -> &Self {
        self.until(&format!("return field({}).value === {}", json!(label), json!(value)));
        self
    }

    /// Waits until this text is visible. Each run of whitespace in the page counts as one space.
    #[track_caller]
    pub fn sees(&self, words: &str) -> &Self {
        let words = json!(words);
        self.until(&format!(r"return front.innerText.replace(/\s+/g, ' ').includes({words})"));
        self
    }

    /// Asserts that this text is not visible right now.
    #[track_caller]
    pub fn does_not_see(&self, words: &str) -> &Self {
        let shown = self.until("return front.innerText");
        assert!(!shown.contains(words), "{words} in {shown}");
        self
    }

    /// Clicks a button, a link or a checkbox.
    #[track_caller]
    pub fn press(&self, words: &str) -> &Self {
        let words = json!(words);
        self.until(&format!("find('button, a, label, summary', {words}).click(); return true"));
        self
    }

    /// Fills in the field with this label.
    #[track_caller]
    pub fn fill(&self, label: &str, value: &str) -> &Self {
        let (label, value) = (json!(label), json!(value));
        self.until(&format!(
            "const input = field({label}); input.value = {value};
            return ['input', 'change'].map((kind) => input.dispatchEvent(new Event(kind, {{bubbles: true}})))"
        ));
        self
    }

    /// Focuses the field with this label, and turns the mouse wheel over it.
    #[track_caller]
    pub fn turn_wheel_over(&self, label: &str) -> &Self {
        let label = json!(label);
        let centre = self.until(&format!(
            "const input = field({label}); input.focus();
            input.scrollIntoView({{block: 'center', behavior: 'instant'}});
            window.hasTurned = false;
            input.addEventListener('wheel', () => setTimeout(() => window.hasTurned = true));
            const {{x, y, width, height}} = input.getBoundingClientRect();
            return JSON.stringify({{x: x + width / 4, y: y + height / 2}})"
        ));
        let mut event: Value = serde_json::from_str(&centre).expect("a position");
        event["type"] = "mouseWheel".into();
        (event["deltaX"], event["deltaY"]) = (0.into(), 100.into());
        self.call("Input.dispatchMouseEvent", &event);
        self.until("return window.hasTurned");
        self
    }

    /// Selects a file with this content in the file input.
    #[track_caller]
    pub fn upload(&self, name: &str, bytes: &[u8]) -> &Self {
        let (name, bytes) = (json!(name), json!(bytes));
        self.until(&format!(
            "const input = front.querySelector('[type=file]'), chosen = new DataTransfer();
            chosen.items.add(new File([new Uint8Array({bytes})], {name}));
            input.files = chosen.files; return input.dispatchEvent(new Event('change'))"
        ));
        self
    }

    /// Waits for a downloaded CSV file, deletes it and returns its content.
    #[track_caller]
    pub fn downloaded(&self) -> String {
        wait_until(WITHIN, "a download", || {
            let files = fs::read_dir(self.home.path().join("downloads"));
            let paths = files.into_iter().flatten().flatten().map(|file| file.path());
            let path = paths
                .filter(|path| path.extension().is_some_and(|kind| kind == "csv"))
                .min()
                .ok_or("no file")?;
            let text = fs::read_to_string(&path)
                .ok()
                .filter(|text| !text.is_empty())
                .ok_or("an empty file")?;
            fs::remove_file(path).expect("a file of this test");
            Ok(text)
        })
    }

    /// Runs a JavaScript function body in the page until it returns a truthy value. Returns that
    /// value as a string.
    #[track_caller]
    pub fn until(&self, script: &str) -> String {
        let expression = format!(
            "(async () => {{ {FINDERS}
            try {{ const found = !window.isMoving && (() => {{ {script} }})(); if (found) return {{found: String(found)}}; }} catch {{}}
            await new Promise((again) => setTimeout(again, 50));
            return {{shown: document.body.innerText}}; }})()"
        );
        let params = json!({"expression": expression, "returnByValue": true, "awaitPromise": true});
        wait_until(WITHIN, script, || {
            let response = self.send("Runtime.evaluate", &params);
            let found = response["result"]["result"]["value"]["found"].as_str();
            found.map(str::to_owned).ok_or_else(|| response.to_string())
        })
    }

    fn call(&self, method: &str, params: &Value) -> Value {
        let mut response = self.send(method, params);
        assert!(response["error"].is_null(), "{method}: {response}");
        response["result"].take()
    }

    fn send(&self, method: &str, params: &Value) -> Value {
        let id = self.calls.replace(self.calls.get() + 1);
        let mut command = json!({"id": id, "method": method, "params": params});
        if let Some(session) = &self.session {
            command["sessionId"] = session.clone();
        }
        let mut input = self.process.stdin.as_ref().expect("it was piped");
        // If the browser has exited, the loop below panics with its log.
        let _ = input.write_all(format!("{command}\0").as_bytes());
        loop {
            let Ok(message) = self.messages.recv_timeout(WITHIN) else {
                let log = fs::read_to_string(self.home.path().join("log"));
                panic!("no response to {method}: {}", log.unwrap_or_default());
            };
            assert_ne!(message["method"], "Runtime.exceptionThrown", "{message}");
            if message["id"] == id {
                return message;
            }
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Chromium exits when its pipe is closed.
        drop(self.process.stdin.take());
        comes_true(Duration::from_secs(10), || !matches!(self.process.try_wait(), Ok(None)));
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
