// Calls to the UI's own server. The token is kept in the origin's storage and sent in a header.

/**
 * One line of a response.
 * @typedef {{html?: string, stale?: string, id?: string, ended?: string, file?: string, text?: string}} Message
 */

const ATTEMPTS_MAX = 5;
const ATTEMPT_GAP_MILLIS = 200;

export class LoggedOut extends Error {}

/**
 * Sends a request, and repeats it while it gets no response. Chromium fails new connections, even to loopback, whenever
 * an address of the machine changes, as it does when a container starts. The server acts on each key only once.
 * @param {string} url
 * @param {string} body
 * @param {AbortSignal} [signal]
 * @returns {Promise<Response>}
 */
async function post(url, body, signal) {
  const key = crypto.getRandomValues(new Uint32Array(4)).join("-");
  const headers = { Authorization: `Bearer ${localStorage.getItem("token")}`, "Idempotency-Key": key };
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await fetch(url, { method: "POST", headers, body, signal });
    } catch (error) {
      if (!(error instanceof TypeError) || attempt === ATTEMPTS_MAX) throw error;
    }
    await new Promise((resolve) => setTimeout(resolve, ATTEMPT_GAP_MILLIS));
  }
}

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
  const response = await post(`/api/${path}`, body, signal);
  if (response.status === 409) throw new Error("the response was lost");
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
