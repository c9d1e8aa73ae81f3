// Requests to the node. They wait while the tab is hidden, and their errors are written for readers.

const ANSWER_TIMEOUT_MS = 60_000;

export const NO_CONNECTION = "the node does not answer: check the connection";

const ADVICE = {
  "cosigners-unknown": "the policy of this browser asks for keys that no longer sign here: see the page Keys",
  unauthenticated: "the sign-in has expired: load the page again to sign in",
};

export async function untilVisible() {
  while (document.hidden) await new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));
}

// The text of a successful answer. A `body` makes it a POST, which the node ends at the statement's own time limit.
export async function send(path, query = {}, body = undefined) {
  await untilVisible();
  const given = new URLSearchParams(Object.entries(query).filter(([, value]) => value !== undefined));
  const options = body
    ? { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) }
    : { signal: AbortSignal.timeout(ANSWER_TIMEOUT_MS) };
  let answer, text;
  try {
    answer = await fetch(given.size ? `${path}?${given}` : path, options);
    text = await answer.text();
  } catch (cause) {
    throw new Error(NO_CONNECTION, { cause });
  }
  const kind = answer.headers.get("Content-Type") ?? "";
  if (answer.ok && !kind.startsWith("text/html")) return text;
  // A proxy answers in its own way, such as with a page for signing in.
  if (!kind.includes("json")) throw new Error(`something other than the node has answered, with the status ${answer.status}: load the page again`);
  const { type = "", detail } = JSON.parse(text);
  throw new Error(ADVICE[type.split(":").at(-1)] ?? `there is no proof now: ${detail}`);
}

export const ask = async (path, query) => JSON.parse(await send(path, query));
