// Navigation, the page's stream, dialogs and keys. All HTML comes from the server.

import { LoggedOut, call, logIn } from "./connection.js";
import { morph } from "./morph.js";
import { closeTerminal, openTerminal } from "./terminal.js";

const RETRY_MILLIS = 1000;
/** The server sends a message at least every nine seconds. */
const SILENCE_MILLIS = 12000;
const TYPING_MILLIS = 200;

/** @type {(selector: string) => HTMLElement[]} */
const all = (selector) => Array.from(document.querySelectorAll(selector));
const [banner, login, app] = ["#stale", "#login", "#app"].map((selector) => all(selector)[0]);
const [dialog, help] = Array.from(document.querySelectorAll("dialog"));

let stream = new AbortController();
let action = new AbortController();
let updatedAt = "";
let timer = 0;
let lastKey = "";

/**
 * Shows why the page is not current; nothing means that it is.
 * @param {string} [reason]
 * @returns {void}
 */
function setStale(reason) {
  if (!reason) updatedAt = new Date().toLocaleTimeString();
  banner.textContent = reason ? `${updatedAt ? `Stale data from ${updatedAt}` : "No data"}: ${reason}. Reconnecting…` : "";
  banner.hidden = !reason;
  app.classList.toggle("stale", Boolean(reason));
}

/**
 * Replaces the one pending timer.
 * @param {number} millis
 * @param {() => void} then
 * @returns {void}
 */
function after(millis, then) {
  clearTimeout(timer);
  timer = setTimeout(then, millis);
}

/**
 * Streams the page at the current address. A hidden tab does not, because browsers allow only six connections.
 * @returns {Promise<void>}
 */
async function follow() {
  stream.abort();
  stream = new AbortController();
  const { signal } = stream;
  const expectMessage = () => after(SILENCE_MILLIS, () => setStale("skiff ui does not answer"));
  if (document.hidden) return clearTimeout(timer);
  expectMessage();
  const error = await call("page", location.pathname + location.search, ({ html, stale }) => {
    expectMessage();
    login.hidden = true;
    if (html) morph(app, html);
    setStale(stale);
    document.title = [...all("main h1"), ...all("#identity strong")].map((part) => part.textContent).join(" · ");
  }, signal).catch((/** @type {unknown} */ failure) => failure);
  if (signal.aborted) return;
  if (error instanceof LoggedOut) app.textContent = "";
  login.hidden = !(error instanceof LoggedOut);
  setStale(login.hidden ? "skiff ui does not answer" : "");
  after(RETRY_MILLIS, start);
}

/** @type {() => Promise<void>} */
const start = () => logIn().then(follow, follow);

/**
 * Sends one step of an action, and shows the next.
 * @param {string} form
 * @returns {Promise<void>}
 */
async function step(form) {
  action.abort();
  action = new AbortController();
  const { signal } = action;
  if (!dialog.open) {
    dialog.textContent = "Working…";
    dialog.showModal();
  }
  all("#action button[name]").forEach((button) => button.setAttribute("disabled", ""));
  let isFirst = true;
  await call("action", form, ({ html }) => {
    if (isFirst) dialog.textContent = "";
    morph(dialog, html || "");
    if (isFirst) all("#action textarea, #action input:not([type=hidden]), #action [data-close]")[0].focus({ preventScroll: true });
    isFirst = false;
  }, signal).catch((/** @type {Error} */ error) => {
    if (!signal.aborted) dialog.prepend(`The outcome is unknown: ${error.message}. Check the history before you try again.`);
  });
}

/**
 * Saves the logs that the page selects as a file.
 * @param {HTMLElement} button
 * @returns {Promise<void>}
 */
async function download(button) {
  button.setAttribute("disabled", "");
  await call("logs", location.pathname + location.search, ({ file, text }) => {
    const link = document.createElement("a");
    link.href = URL.createObjectURL(new Blob([text || ""], { type: "text/plain" }));
    link.download = file || "";
    link.click();
    URL.revokeObjectURL(link.href);
  }).catch(() => setStale("skiff ui does not answer"));
  button.removeAttribute("disabled");
}

/** @type {(theme: string) => void} */
const setTheme = (theme) => document.documentElement.setAttribute("data-theme", theme);

/** @returns {void} */
function switchTheme() {
  const theme = document.documentElement.dataset.theme === "dark" ? "light" : "dark";
  localStorage.setItem("theme", theme);
  setTheme(theme);
}

/** @returns {void} */
function navigated() {
  closeTerminal();
  action.abort();
  dialog.close();
  follow();
}

document.addEventListener("click", (event) => {
  const target = event.target instanceof Element && event.target.closest("a, button");
  if (!(target instanceof HTMLElement) || event.ctrlKey || event.metaKey || event.shiftKey) return;
  const { dataset } = target;
  if (target instanceof HTMLAnchorElement) {
    if (target.target) return;
    event.preventDefault();
    history.pushState(null, "", target.href);
    scrollTo(0, 0);
    navigated();
  } else if (dataset.action) step(dataset.action);
  else if (dataset.terminal) openTerminal(all("#terminal")[0], dataset.terminal);
  else if ("download" in dataset) download(target);
  else if ("close" in dataset) [dialog, help].forEach((open) => open.close());
  else if ("help" in dataset) help.showModal();
  else if ("themeSwitch" in dataset) switchTheme();
});

document.addEventListener("submit", (event) => {
  event.preventDefault();
  const { target, submitter } = event;
  if (!(target instanceof HTMLFormElement && submitter instanceof HTMLButtonElement)) return;
  const fields = new URLSearchParams({ step: submitter.value });
  new FormData(target).forEach((value, name) => fields.set(name, String(value)));
  step(`${target.dataset.target}?${fields}`);
});

/**
 * Copies a filter's value into the URL and loads the page for it. The search has a page of its own.
 * @param {Event} event
 */
function applyFilter({ target }) {
  if (!(target instanceof HTMLInputElement || target instanceof HTMLSelectElement) || !target.dataset.parameter) return;
  const url = new URL(target.dataset.page || location.href, location.href);
  url.searchParams.set(target.dataset.parameter, target.value);
  url.searchParams.delete("page");
  if (url.pathname === location.pathname) history.replaceState(null, "", url);
  else history.pushState(null, "", url);
  stream.abort();
  after(TYPING_MILLIS, follow);
}

document.addEventListener("input", (event) => event.target instanceof HTMLInputElement && applyFilter(event));
document.addEventListener("change", (event) => event.target instanceof HTMLSelectElement && applyFilter(event));

document.addEventListener("keydown", (event) => {
  const { key, target } = event;
  if (key === "Escape" && target instanceof HTMLInputElement) target.blur();
  const isTyping = target instanceof Element && target.closest("input, textarea, select, dialog, #terminal");
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
  if (lastKey === "g") all("[data-shortcut]").filter((link) => link.dataset.shortcut === key).forEach((link) => link.click());
  else if (key === "t") switchTheme();
  else if (key === "?") help.showModal();
  else if (key === "/") {
    event.preventDefault();
    all("aside [type=search]").forEach((search) => search.focus());
  } else if (key === "f") {
    event.preventDefault();
    all("main [type=search]").forEach((filter) => filter.focus());
  } else if (key === "j" || key === "k") {
    const rows = all("tbody td:first-child a");
    const next = rows[rows.findIndex((row) => row === target) + (key === "j" ? 1 : -1)];
    if (next) next.focus();
  }
  lastKey = key;
});

document.addEventListener("visibilitychange", follow);
addEventListener("popstate", () => logIn().finally(navigated));
setTheme(localStorage.getItem("theme") || (matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light"));
start();
