/** Change streams that resume after a disconnect. EventSource cannot send a token. */

import type { Channel } from "./channel.js";
import { decode, listOf, resultOf } from "./decoding.js";
import { errorOf, invalid, malformed, Unauthenticated, Unavailable, VerificationFailed } from "./errors.js";
import type { ChangesOptions } from "./options.js";
import type { Change } from "./results.js";
import { backoffMs, sleep } from "./waiting.js";

/** An idle stream has a comment every five seconds. */
const SILENCE_MS = 15_000;
const POSITION = /^\d{1,16}(-[0-9a-f]+)?$/;

export async function* changes(channel: Channel, options: ChangesOptions): AsyncGenerator<Change> {
  let { after, tables = [] } = options;
  if (after !== undefined && !POSITION.test(after)) throw invalid("after must be the position of a change");
  if (!Array.isArray(tables) || tables.some((name) => !name || name.includes(",")))
    throw invalid("tables must be an array of names");
  const query = { from: options.fromSeq, tables: tables.join() || undefined };
  let failures = 0;
  let untilMs = 0;
  for (;;) {
    const headers: Record<string, string> = after === undefined ? {} : { "Last-Event-ID": after };
    const stream = await channel.open({ path: "/stream", query, headers }, options, SILENCE_MS);
    try {
      for await (const event of eventsOf(stream.lines)) {
        // The first event of a connection has the position where the stream begins.
        if (event.has("retry")) after ??= event.get("id");
        else failures = 0;
        const data = event.get("data");
        if (data === undefined) continue;
        const change = changeOf(data, event.get("id") ?? "");
        if (after !== undefined) checkFollows(change, after, tables.length > 0);
        after = change.position;
        yield change;
      }
    } catch (error) {
      const mayRenew = error instanceof Unauthenticated && channel.transport.renewsToken;
      if (failures === 0) untilMs = performance.now() + channel.transport.timeoutMs(options);
      if (!(error instanceof Unavailable || mayRenew) || performance.now() > untilMs) throw error;
      stream.failOver();
    } finally {
      stream.close();
    }
    await sleep(backoffMs(failures++), options.signal);
  }
}

/** The fields of each server-sent event. The event "problem" is thrown. */
async function* eventsOf(lines: AsyncIterable<string>): AsyncGenerator<Map<string, string>> {
  let event = new Map<string, string>();
  for await (const line of lines) {
    const [, name, value = ""] = /^(id|event|data|retry): (.*)/s.exec(line) ?? [];
    if (name) event.set(name, value);
    if (line) continue;
    if (event.get("event") === "problem") throw errorOf(decode(event.get("data") ?? ""));
    yield event;
    event = new Map();
  }
}

function changeOf(data: string, position: string): Change {
  const change = resultOf<Change>(decode(data));
  if (!POSITION.test(position) || Number.parseInt(position, 10) !== change.seq)
    throw malformed("a change lacks its position");
  if (change.erasure) change.erasure = resultOf<NonNullable<Change["erasure"]>>(change.erasure);
  return { ...change, position, revisions: listOf(change.revisions).map((each) => resultOf(each)) };
}

/** A filtered stream leaves out blocks, whose hashes cannot be compared. */
function checkFollows(change: Change, after: string, isFiltered: boolean): void {
  const [seq, hash = ""] = after.split("-");
  const distance = change.seq - Number(seq);
  const follows = distance === 1 ? String(change.prev).startsWith(hash) : distance > 1 && isFiltered;
  if (!follows)
    throw new VerificationFailed("broken-chain", `block ${change.seq} does not follow the change ${after}`);
}
