// The browser's side of the terminal: sends keys, and shows the screens that the server has rendered.

import { call } from "./connection.js";
import { morph } from "./morph.js";

/** @type {Record<string, string>} */
const CURSOR_KEYS = { ArrowUp: "A", ArrowDown: "B", ArrowRight: "C", ArrowLeft: "D", End: "F", Home: "H" };
/** @type {Record<string, string>} */
const NAMED_KEYS = { Enter: "\r", Backspace: "\x7f", Tab: "\t", Escape: "\x1b", Delete: "\x1b[3~", PageUp: "\x1b[5~", PageDown: "\x1b[6~" };
const LOST = "The connection was lost.";

let session = new AbortController();

/** @returns {void} */
export function closeTerminal() {
  session.abort();
}

/**
 * What a key sends; null if it is left to the browser.
 * @param {KeyboardEvent} event
 * @returns {object | null}
 */
function typed(event) {
  const { key } = event;
  const isControl = event.ctrlKey && !event.altKey;
  const isClipboard = isControl && (event.shiftKey || key === "v" || (key === "c" && String(getSelection()) !== ""));
  if (event.metaKey || isClipboard || (key === "Tab" && event.shiftKey)) return null;
  if (key in CURSOR_KEYS) return { cursor: CURSOR_KEYS[key] };
  if (key in NAMED_KEYS) return { keys: NAMED_KEYS[key] };
  if (Array.from(key).length > 1) return null;
  return { keys: isControl ? String.fromCharCode(key.charCodeAt(0) & 31) : key };
}

/**
 * The columns and rows that fit.
 * @param {HTMLElement} screen
 * @returns {number[]}
 */
function measure(screen) {
  const probe = screen.appendChild(Object.assign(document.createElement("span"), { textContent: "0" }));
  const { width } = probe.getBoundingClientRect();
  probe.remove();
  return [screen.clientWidth / width, screen.clientHeight / parseFloat(getComputedStyle(screen).lineHeight)].map(Math.floor);
}

/**
 * Runs a shell until it exits or another one is opened.
 * @param {HTMLElement} screen
 * @param {string} target
 * @returns {Promise<void>}
 */
export async function openTerminal(screen, target) {
  closeTerminal();
  const own = new AbortController();
  const { signal } = own;
  session = own;
  /** @type {(id: string) => void} */
  let opened = () => {};
  /** @type {Promise<string>} Each input waits for the one before it. */
  let queue = new Promise((resolve) => { opened = resolve; });
  /** @type {(text: string) => void} */
  const end = (text) => screen.prepend(Object.assign(document.createElement("p"), { textContent: text }));
  /** @type {(error: unknown) => void} Ends the shell if an input may not have arrived, so that no command runs with a gap. */
  const endIfLost = (error) => {
    if (signal.aborted || !(error instanceof TypeError)) return;
    end(LOST);
    own.abort();
  };
  /** @type {(input: object | null, event?: Event) => void} */
  const send = (input, event) => {
    if (!input) return;
    if (event) event.preventDefault();
    queue = queue.then((id) => call(`terminal/${id}`, JSON.stringify(input), () => {}, signal).catch(endIfLost).then(() => id));
  };
  screen.textContent = "";
  screen.addEventListener("keydown", (event) => send(typed(event), event), { signal });
  screen.addEventListener("wheel", (event) => send({ scroll: -3 * Math.sign(event.deltaY) }, event), { signal, passive: false });
  document.addEventListener("paste", (event) => {
    if (document.activeElement === screen && event.clipboardData) send({ paste: event.clipboardData.getData("text") }, event);
  }, { signal });
  addEventListener("resize", () => send({ resize: measure(screen) }), { signal });
  send({ resize: measure(screen) });
  screen.focus();
  await call("terminal", target, ({ id, html, ended }) => {
    if (id) opened(id);
    if (html) morph(screen, html);
    if (ended) end(ended);
  }, signal).catch(() => signal.aborted || end(LOST));
  own.abort();
}
