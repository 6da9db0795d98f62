// Calls to the UI's own server. The token is kept in the origin's storage and sent in a header.

/**
 * One line of a response.
 * @typedef {{html?: string, stale?: string, id?: string, ended?: string, file?: string, text?: string}} Message
 */

export class LoggedOut extends Error {}

/**
 * Exchanges the code in the address for a token, and removes it from the address. If the request fails, the code stays
 * for another try.
 * @returns {Promise<void>}
 */
export async function logIn() {
  const code = new URLSearchParams(location.hash.slice(1)).get("login");
  if (!code) return;
  const response = await fetch("/login", { method: "POST", body: code });
  history.replaceState(null, "", location.pathname + location.search);
  if (response.ok) localStorage.setItem("token", await response.text());
}

/**
 * Sends a request, and passes on each message until the response ends.
 * @param {string} path
 * @param {string} body
 * @param {(message: Message) => void} onMessage
 * @param {AbortSignal} [signal]
 * @returns {Promise<void>}
 */
export async function call(path, body, onMessage, signal) {
  const headers = { Authorization: `Bearer ${localStorage.getItem("token")}` };
  const response = await fetch(`/api/${path}`, { method: "POST", headers, body, signal });
  if (response.status === 401) throw new LoggedOut("you are logged out");
  if (!response.ok) throw new Error(`skiff ui answered with ${response.status}`);
  if (!response.body) return;
  const reader = response.body.getReader();
  const decoder = new TextDecoder();
  let rest = "";
  for (let piece = await reader.read(); !piece.done; piece = await reader.read()) {
    const lines = (rest + decoder.decode(piece.value, { stream: true })).split("\n");
    rest = lines.pop() || "";
    lines.forEach((line) => onMessage(JSON.parse(line)));
  }
}
