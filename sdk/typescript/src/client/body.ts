/** Reading the body of a response, with bounds on size and silence. */

import { decode } from "./decoding.js";
import { malformed, Unavailable } from "./errors.js";
import type { Deadline } from "./waiting.js";

const TEXT_LENGTH_MAX = 64 * 1024 * 1024;

/** The deadline runs only while the reader waits, if `silenceMs` is given. */
async function* pieces(response: Response, deadline: Deadline, silenceMs?: number): AsyncGenerator<string> {
  const reader = response.body?.getReader();
  const decoder = new TextDecoder();
  while (reader) {
    if (silenceMs) deadline.restart(silenceMs);
    const { done, value } = await reader.read().catch((cause: unknown) => {
      deadline.signal.throwIfAborted();
      throw connectionLost(cause);
    });
    if (silenceMs) deadline.pause();
    if (done) return;
    yield decoder.decode(value, { stream: true });
  }
}

export async function textOf(response: Response, deadline: Deadline): Promise<string> {
  let text = "";
  for await (const piece of pieces(response, deadline)) text = bounded(text + piece);
  return text;
}

/** The problem document in the body of a refusal; null for a proxy's own page. */
export function problemOf(headers: Headers, text: string): unknown {
  return headers.get("Content-Type")?.startsWith("application/problem+json") ? decode(text) : null;
}

/** The complete lines of a stream. Unless it `mayEnd`, its last line tells the caller to stop. */
export async function* linesOf(
  response: Response,
  deadline: Deadline,
  silenceMs: number,
  mayEnd = false,
): AsyncGenerator<string> {
  let rest = "";
  for await (const piece of pieces(response, deadline, silenceMs)) {
    const lines = piece.split("\n");
    lines[0] = bounded(rest + lines[0]);
    rest = lines.pop() ?? "";
    for (const line of lines) {
      deadline.signal.throwIfAborted();
      yield line;
    }
  }
  if (rest || !mayEnd) throw connectionLost();
}

function bounded(text: string): string {
  if (text.length > TEXT_LENGTH_MAX)
    throw malformed(`a response or line has over ${TEXT_LENGTH_MAX} characters`);
  return text;
}

function connectionLost(cause?: unknown): Unavailable {
  return new Unavailable("connection-lost", "the connection broke before the end of the response", { cause });
}
