//! Drives a headless Chromium through its WebDriver. The browser can resolve no name, so it stays on loopback.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use base64::Engine as _;
use serde_json::{Value, json};

use crate::api::{Call, Connection};
use crate::cluster::{free_address, text};
use crate::process::Process;
use crate::wait;

/// The time for anything to appear, on a machine that may be busy.
const LIMIT: Duration = Duration::from_secs(90);
/// Whether the UI's script has run, which sets the theme, and its style sheet has arrived.
const IS_WHOLE: &str = "Boolean(document.documentElement.dataset.theme && getComputedStyle(document.body).margin === '0px')";
/// The page's address, state and text, for the message of a timeout.
const DESCRIPTION: &str = "[location.href, document.readyState, document.visibilityState, document.body.innerText].join(' ')";
/// The Enter key, for [`Browser::press`].
pub const ENTER: char = '\u{e007}';

/// One browser window.
pub struct Browser {
    address: String,
    session: String,
    runtime: tokio::runtime::Runtime,
    _driver: Process,
}

impl Browser {
    /// Starts the browser, with its files in `folder`.
    #[must_use]
    pub fn start(folder: &Path) -> Self {
        let (address, mut command) = (free_address(), Command::new("chromedriver"));
        command
            .arg(format!("--port={}", address.rsplit(':').next().expect("a port")))
            .envs([("HOME", folder), ("TMPDIR", folder)]);
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let mut browser = Self {
            address,
            session: "/session".into(),
            runtime,
            _driver: Process::start("chromedriver", &mut command, folder),
        };
        let args = [
            "--headless",
            "--no-sandbox",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--no-proxy-server",
            "--hide-scrollbars",
            "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
        ];
        let wanted = json!({"capabilities": {"alwaysMatch": {"goog:chromeOptions": {"args": args}, "goog:loggingPrefs": {"browser": "SEVERE"}}}});
        let session = wait::until("the browser has started", LIMIT, || browser.post("", &wanted));
        browser.session = format!("/session/{}", text(&session["sessionId"]));
        browser.resize(1360, 900);
        // The UI does not update a hidden page.
        let focus =
            json!({"cmd": "Emulation.setFocusEmulationEnabled", "params": {"enabled": true}});
        browser.post("/goog/cdp/execute", &focus).expect("keep the page visible");
        browser
    }

    fn send(&self, call: &Call) -> Result<Value, String> {
        let response = self
            .runtime
            .block_on(async { Connection::plain(&self.address).await?.send(call).await })?;
        let value = response.json()["value"].take();
        if response.status == 200 { Ok(value) } else { Err(text(&value["message"])) }
    }

    fn post(&self, path: &str, body: &Value) -> Result<Value, String> {
        self.send(&Call::post(&format!("{}{path}", self.session), body))
    }

    /// Loads a page of the UI. Chromium does not repeat a failed request for a script or a style sheet, so the page is
    /// loaded again until it is whole.
    pub fn open(&self, url: &str) {
        wait::until("the page has its script and style", LIMIT, || {
            self.post("/url", &json!({"url": url}))?;
            if self.evaluate(IS_WHOLE) == true {
                return Ok(());
            }
            // Otherwise a URL with a fragment would not be loaded again.
            self.post("/url", &json!({"url": "about:blank"}))?;
            Err(format!("{url} was loaded in part"))
        });
    }

    /// Sets the size of the viewport.
    pub fn resize(&self, width: u32, height: u32) {
        let metrics =
            json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
        self.post(
            "/goog/cdp/execute",
            &json!({"cmd": "Emulation.setDeviceMetricsOverride", "params": metrics}),
        )
        .expect("resize");
    }

    /// The value of a JavaScript expression.
    pub fn evaluate(&self, expression: &str) -> Value {
        self.post("/execute/sync", &json!({"script": format!("return {expression}"), "args": []}))
            .expect(expression)
    }

    /// Waits until an element that matches a CSS selector shows these words.
    pub fn sees(&self, selector: &str, words: &str) {
        let script = format!(
            "[...document.querySelectorAll({})].some(one => one.innerText.includes({}))",
            json!(selector),
            json!(words)
        );
        wait::until(&format!("{selector} shows {words:?}"), LIMIT, || {
            (self.evaluate(&script) == true)
                .then_some(())
                .ok_or_else(|| text(&self.evaluate(DESCRIPTION)))
        });
    }

    /// Clicks the first link, button or option whose text starts with `label`, once there is one.
    pub fn click(&self, label: &str) {
        let path = format!(
            "//*[self::a or self::button or self::option][not(ancestor::dialog[not(@open)])][starts-with(normalize-space(), '{label}')]"
        );
        wait::until(&format!("{label} can be clicked"), LIMIT, || {
            let found = self
                .post("/element", &json!({"using": "xpath", "value": path}))
                .map_err(|_| text(&self.evaluate("document.body.innerText")))?;
            let id =
                found.as_object().and_then(|fields| fields.values().next()).ok_or("no element")?;
            self.post(&format!("/element/{}/click", text(id)), &json!({}))
        });
    }

    /// Presses keys, one for each character.
    pub fn press(&self, keys: &str) {
        let strokes = keys
            .chars()
            .flat_map(|key| ["keyDown", "keyUp"].map(|kind| json!({"type": kind, "value": key})));
        self.post("/actions", &json!({"actions": [{"type": "key", "id": "keyboard", "actions": strokes.into_iter().collect::<Vec<_>>()}]})).expect("press keys");
    }

    /// The script errors and policy violations since the last call.
    #[must_use]
    pub fn errors(&self) -> Vec<Value> {
        let log = self.post("/se/log", &json!({"type": "browser"})).expect("the browser's log");
        log.as_array()
            .into_iter()
            .flatten()
            .filter(|entry| entry["source"] != "network")
            .cloned()
            .collect()
    }

    /// Saves a picture, if `SKIFF_SCREENSHOTS` names a directory.
    pub fn screenshot(&self, name: &str) {
        if let Ok(folder) = std::env::var("SKIFF_SCREENSHOTS") {
            let encoded = text(
                &self
                    .send(&Call::get(&format!("{}/screenshot", self.session)))
                    .expect("a screenshot"),
            );
            let png = base64::engine::general_purpose::STANDARD.decode(encoded).expect("base64");
            std::fs::write(format!("{folder}/{name}.png"), png).expect("save a screenshot");
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        drop(self.send(&Call::delete(&self.session)));
    }
}

/// Starts `skiff ui`. Returns its process, its origin and its login code.
#[must_use]
pub fn start_ui(kubeconfig: &Path, folder: &Path) -> (Process, String, String) {
    let mut command = Command::new(crate::skiff::binary());
    command.args(["ui", "--port", "0", "--kubeconfig"]).arg(kubeconfig);
    let process = Process::start(
        &format!("ui-{}", kubeconfig.file_name().expect("a file").display()),
        &mut command,
        folder,
    );
    let (origin, code) = wait::until("the UI prints its link", LIMIT, || {
        let log = process.log();
        let link = log.split_once('\n').and_then(|(line, _)| line.split_once("/#login="));
        link.map(|(origin, code)| (origin.to_owned(), code.to_owned())).ok_or(log)
    });
    (process, origin, code)
}
