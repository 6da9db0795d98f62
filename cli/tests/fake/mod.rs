//! A fake API server on a thread, and helpers that run the CLI against it. The server speaks HTTP/1.1 and sends one
//! response per connection, computed by a closure.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Output, Stdio};
use std::sync::{Arc, Mutex};

use serde_json::Value;

/// A request that the fake server received.
#[derive(Clone, Debug)]
pub(crate) struct Asked {
    pub method: &'static str,
    pub target: String,
    pub content_type: String,
    pub body: Vec<u8>,
}

impl Asked {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }
}

/// A fake API server that runs until the test ends.
pub(crate) struct Fake {
    address: SocketAddr,
    asked: Arc<Mutex<Vec<Asked>>>,
}

impl Fake {
    pub(crate) fn start(answer: impl Fn(&Asked) -> (u16, Value) + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let asked = Arc::new(Mutex::new(Vec::new()));
        let log = asked.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                if let Some(request) = read(&stream) {
                    log.lock().unwrap().push(request.clone());
                    let (code, body) = answer(&request);
                    write(&stream, code, &body);
                }
            }
        });
        Self { address, asked }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub(crate) fn asked(&self) -> Vec<Asked> {
        self.asked.lock().unwrap().clone()
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        self.asked().iter().map(|asked| format!("{} {}", asked.method, asked.target)).collect()
    }
}

fn read(stream: &TcpStream) -> Option<Asked> {
    let mut reader = BufReader::new(stream);
    let mut line = String::new();
    reader.read_line(&mut line).ok()?;
    let mut words = line.split_whitespace();
    let method = words.next()?;
    let method = ["GET", "POST", "PUT", "PATCH", "DELETE"].into_iter().find(|m| *m == method)?;
    let target = words.next()?.to_owned();
    let (mut length, mut content_type) = (0, String::new());
    loop {
        let mut header = String::new();
        reader.read_line(&mut header).ok()?;
        let Some((name, value)) = header.trim().split_once(": ") else {
            break;
        };
        match name.to_ascii_lowercase().as_str() {
            "content-length" => length = value.parse().ok()?,
            "content-type" => value.clone_into(&mut content_type),
            _ => {}
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).ok()?;
    Some(Asked { method, target, content_type, body })
}

/// Writes an HTTP response. Each entry of the body's `warnings` list is also sent as a `Warning` header.
fn write(mut stream: &TcpStream, code: u16, body: &Value) {
    let texts = body["warnings"].as_array().into_iter().flatten();
    let warnings: String = texts.map(|text| format!("warning: 299 - {text}\r\n")).collect();
    let body = body.to_string();
    let head = format!(
        "HTTP/1.1 {code} X\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\
         {warnings}connection: close\r\n\r\n",
        body.len()
    );
    // Write errors are ignored: the client may have disconnected.
    if stream.write_all(head.as_bytes()).is_ok() {
        drop(stream.write_all(body.as_bytes()));
    }
}

/// Runs the CLI against the fake server.
pub(crate) fn skiff(fake: &Fake, args: &[&str]) -> Output {
    skiff_with(fake, args, "")
}

/// Like [`skiff`], but writes `input` to standard input.
pub(crate) fn skiff_with(fake: &Fake, args: &[&str], input: &str) -> Output {
    let mut child = Command::new(env!("CARGO_BIN_EXE_skiff"))
        .args(args)
        .args(["--server", &fake.url()])
        .env_clear()
        .env("HOME", "/nonexistent")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    std::io::Write::write_all(&mut child.stdin.take().unwrap(), input.as_bytes()).unwrap();
    child.wait_with_output().unwrap()
}

/// Formats the stdout, stderr and exit code of a CLI run as one transcript.
pub(crate) fn shown(output: &Output) -> String {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut shown = text(&output.stdout);
    for line in text(&output.stderr).lines() {
        shown.push_str(&format!("! {line}\n"));
    }
    if !output.status.success() {
        shown.push_str(&format!("? {}\n", output.status.code().unwrap_or(-1)));
    }
    shown
}
