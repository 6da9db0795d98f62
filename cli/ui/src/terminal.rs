//! A shell in a container. The terminal is emulated here, and the browser gets its screen as escaped HTML, so a
//! container's escape sequences never reach the page.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use maud::{Markup, html};
use serde::Deserialize;
use serde_json::{Value, json};
use skiff_api::Subresource;
use skiff_client::{Request, request::object_path};
use skiff_streams::websocket::{self, Side};
use skiff_streams::{Connection, End, Input, Output, PIECE_MAX, Size, V5};
use tokio::sync::{mpsc, watch};
use vt100::{Color, Parser, Screen};

use crate::api::Api;
use crate::link::Link;

const SHELL: [&str; 3] =
    ["sh", "-c", "export TERM=xterm; command -v bash >/dev/null && exec bash; exec sh"];
/// The shortest time between two screens.
const FRAME: Duration = Duration::from_millis(30);
const SCROLLBACK_LINES: usize = 2000;
/// The most rows or columns, which bounds the emulator's memory.
const SIZE_MAX: u16 = 400;

/// What the browser sends.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Typed {
    Keys(String),
    Paste(String),
    /// The final letter of a cursor key, whose sequence depends on the terminal's mode.
    Cursor(char),
    Scroll(isize),
    Resize(u16, u16),
}

/// The inputs of the open terminals, by ID.
#[derive(Default)]
pub(crate) struct Terminals(Mutex<BTreeMap<String, mpsc::Sender<Typed>>>);

impl Terminals {
    fn open(&self) -> MutexGuard<'_, BTreeMap<String, mpsc::Sender<Typed>>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, input| !input.is_closed());
        all
    }

    pub(crate) async fn write(&self, id: &str, json: &str) -> Option<()> {
        let input = self.open().get(id).cloned()?;
        input.send(serde_json::from_str(json).ok()?).await.ok()
    }

    /// Runs a shell until it exits. Dropping the future ends the session.
    pub(crate) async fn run(
        &self,
        api: &Api,
        link: &Link,
        browser: &mpsc::Sender<Value>,
    ) -> Option<()> {
        let mut request = Request::get(object_path(&link.key()?, Some(Subresource::Exec)))
            .query("container", link.get("container"));
        request.query.extend(["stdin", "stdout", "tty"].map(|name| (name, "true".to_owned())));
        request.query.extend(SHELL.map(|word| ("command", word.to_owned())));
        let ended = match api.client.websocket(&request, V5, &websocket::key()).await {
            Ok(socket) => {
                let (id, (input, typed)) = (crate::login::secret(), mpsc::channel(16));
                self.open().insert(id.clone(), input);
                browser.send(json!({"id": id})).await.ok()?;
                relay(Side::Client.open(socket), typed, browser).await
            }
            Err(error) => skiff_util::Chain(&error).to_string(),
        };
        browser.send(json!({"ended": ended})).await.ok()
    }
}

/// Returns why the session has ended.
async fn relay(
    mut pod: Connection,
    mut typed: mpsc::Receiver<Typed>,
    browser: &mpsc::Sender<Value>,
) -> String {
    let (emulator, mut changes) =
        watch::channel(Parser::new(Parser::DEFAULT_ROWS, Parser::DEFAULT_COLS, SCROLLBACK_LINES));
    let frame = || json!({"html": screen(emulator.borrow().screen()).0});
    let mut reader = Side::Client.reader(&mut pod.from, &pod.to);
    let down = async {
        loop {
            match Output::decode(reader.on_channel().await.ok()??) {
                Some(Output::Stdout(data) | Output::Stderr(data)) => {
                    emulator.send_modify(|parser| parser.process(&data))
                }
                Some(Output::End(End::Exited(code))) => {
                    return Some(format!("The shell exited with code {code}."));
                }
                Some(Output::End(End::Failed(why))) => return Some(why),
                None => {}
            }
        }
    };
    let up = async {
        loop {
            let (typed, mut inputs) = (typed.recv().await?, Vec::new());
            emulator.send_modify(|parser| inputs = translate(typed, parser.screen_mut()));
            for input in inputs {
                pod.to.send(Side::Client.on_channel(input.encode())).await.ok()?;
            }
        }
    };
    let paint = async {
        loop {
            changes.changed().await.ok()?;
            browser.send(frame()).await.ok()?;
            tokio::time::sleep(FRAME).await;
        }
    };
    let ended =
        tokio::select! { ended = down => ended, ended = up => ended, ended = paint => ended };
    drop(browser.send(frame()).await);
    ended.unwrap_or_else(|| "The connection was lost.".to_owned())
}

fn translate(typed: Typed, screen: &mut Screen) -> Vec<Input> {
    let text = match typed {
        Typed::Scroll(lines) => {
            screen.set_scrollback(screen.scrollback().saturating_add_signed(lines));
            return Vec::new();
        }
        Typed::Resize(columns, rows) => {
            let [width, height] = [columns, rows]
                .map(|size| NonZeroU16::new(size.clamp(4, SIZE_MAX)).unwrap_or(NonZeroU16::MIN));
            screen.set_size(height, width);
            return vec![Input::Resize(Size { width: width.get(), height: height.get() })];
        }
        Typed::Paste(text) if screen.bracketed_paste() => {
            format!("\x1b[200~{}\x1b[201~", text.replace('\x1b', ""))
        }
        Typed::Keys(text) | Typed::Paste(text) => text,
        Typed::Cursor(letter) => {
            format!("\x1b{}{letter}", if screen.application_cursor() { 'O' } else { '[' })
        }
    };
    screen.set_scrollback(0);
    text.as_bytes().chunks(PIECE_MAX - 1).map(|piece| Input::Data(piece.to_vec().into())).collect()
}

fn screen(screen: &Screen) -> Markup {
    let (rows, columns) = screen.size();
    let cursor = Some(screen.cursor_position())
        .filter(|_| !screen.hide_cursor() && screen.scrollback() == 0);
    let basic = |color| {
        if let Color::Idx(index @ ..16) = color { index % 8 } else { 9 }
    };
    html! {
        @for row in 0..rows.get() {
            @let cells = (0..columns.get()).filter_map(|column| {
                let cell = screen.cell(row, column).filter(|cell| !cell.is_wide_continuation())?;
                let style = (basic(cell.fgcolor()), basic(cell.bgcolor()), cell.bold(), cell.inverse() != (cursor == Some((row, column))));
                Some((style, if cell.has_contents() { cell.contents() } else { " " }))
            }).collect::<Vec<_>>();
            div {
                @for run in cells.chunk_by(|cell, other| cell.0 == other.0) {
                    @let (text, back, is_bold, is_inverse) = run.first().map(|cell| cell.0).unwrap_or_default();
                    span.{ "f" (text) }.{ "b" (back) }.bold[is_bold].inverse[is_inverse] { @for cell in run { (cell.1) } }
                }
            }
        }
    }
}
