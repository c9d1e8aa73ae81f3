/**
 * Sends writes together that arrive while another one is in flight, as in Nagle's algorithm.
 *
 * A batch carries one attempt of each write and returns each one's ordinary response, so deadlines, retries
 * and errors stay with the caller.
 *
 * A write takes along the writes that wait for it (write-order.ts), as a series that the node commits in order.
 * Otherwise a busy document would get only one write for each round trip.
 */

import { utf8 } from "../format/bytes.js";
import { linesOf, problemOf, textOf } from "./body.js";
import { decode } from "./decoding.js";
import { isPlainObject } from "./encoding.js";
import { errorOf, hasCode, malformed, SteleError, Unavailable } from "./errors.js";
import { Deadline, onAbort, soon } from "./waiting.js";
import type { Turn } from "./write-order.js";

/** A request holds back later writes for twice the time that the last one took, within these bounds. */
const HOLD_MS_MIN = 10;
const HOLD_MS_MAX = 50;
/** How long writes go alone after a batch was refused, as by a proxy. */
const PAUSE_MS = 60_000;
const WRITE_SIZE_BYTES_MAX = 16 * 1024;
const WRITES_PER_BATCH_MAX = 100;
/** A batch ends with the write that reaches this size. Nodes, and nginx by default, take 1 MiB. */
const BATCH_SIZE_BYTES_MAX = 256 * 1024;

const LEDGER_PATH = /^\/v1\/ledgers\/[^/]+/;
const WRITE =
  /^((PUT|PATCH|DELETE) \/tables\/[^/]+\/documents\/[^/]+|POST \/(tables\/[^/]+\/documents|transactions|sessions\/[0-9a-f]{32}\/commit)(\?.*)?)$/;

/** One attempt of a request. */
export interface Attempt {
  readonly method: string;
  /** With the query. */
  readonly path: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string | undefined;
  readonly signal: AbortSignal;
  readonly turn?: Turn | undefined;
  /** Gets the error of its batch, if the write is then sent alone. */
  readonly onFailure?: (error: unknown) => void;
  /** Set while the attempt may have reached this endpoint. */
  endpoint?: string | undefined;
}

/** What a write in a batch would have got alone. */
export interface Reply {
  readonly status: number;
  readonly headers: Headers | Record<string, string>;
  /** Each caller decodes its own body, so that it shares no object and no failure with another. */
  body(): unknown;
}

/** Sends an attempt, and sets its endpoint before it returns. */
type Send = (attempt: Attempt) => Promise<Response>;

/** The batches of one client. */
export class Batches {
  holdMs = HOLD_MS_MIN;
  readonly send: Send;
  readonly timeoutMs: number;
  pausedUntilMs = 0;
  /** Writes that wait for earlier writes of their documents. */
  readonly following = new Map<Turn, Held>();
  /** By ledger and credentials. An idle queue is removed. */
  readonly #queues = new Map<string, Queue>();

  constructor(send: Send, timeoutMs: number) {
    this.send = send;
    this.timeoutMs = timeoutMs;
  }

  get isPaused(): boolean {
    return performance.now() < this.pausedUntilMs;
  }

  /** The queue for an attempt; undefined if it must go alone. */
  queue(attempt: Attempt): Queue | undefined {
    const ledgerPath = batchPathOf(attempt);
    if (!ledgerPath || this.isPaused) return undefined;
    const name = `${ledgerPath} ${attempt.headers.Authorization ?? ""}`;
    const queue = this.#queues.get(name) ?? new Queue(this, ledgerPath, () => this.#queues.delete(name));
    this.#queues.set(name, queue);
    return queue;
  }

  /** Wait to leave with an earlier write. Undefined: the caller must send it. */
  follow(attempt: Attempt, turn: Turn): Promise<Reply | undefined> {
    if (!turn.blockers.size || !batchPathOf(attempt)) return Promise.resolve(undefined);
    return awaitReply(
      attempt,
      (held) => {
        this.following.set(turn, held);
        turn.onReady = () => this.following.delete(turn) && held.resolve(undefined);
      },
      () => this.following.delete(turn),
    );
  }

  /** Yield a write, then take each write that waits only for those yielded before. */
  *series(first: Held): Generator<Held> {
    yield first;
    const { turn, headers } = first.attempt;
    if (!turn?.followers.length) return;
    const taken = new Set([turn]);
    for (const { followers } of taken) {
      for (const follower of followers) {
        const held = this.following.get(follower);
        if (!held || held.attempt.headers.Authorization !== headers.Authorization) continue;
        if (![...follower.blockers].every((blocker) => taken.has(blocker))) continue;
        taken.add(follower);
        this.following.delete(follower);
        held.follows = true;
        yield held;
      }
    }
  }
}

/** The path of the ledger, if the attempt may be part of a batch. */
function batchPathOf({ method, path, body = "" }: Attempt): string | undefined {
  const [ledgerPath] = LEDGER_PATH.exec(path) ?? [];
  const isWrite = ledgerPath && WRITE.test(`${method} ${path.slice(ledgerPath.length)}`);
  return isWrite && !isLarge(body) ? ledgerPath : undefined;
}

/** A code unit of UTF-16 takes one to three bytes. */
function isLarge(body: string): boolean {
  if (body.length * 3 <= WRITE_SIZE_BYTES_MAX) return false;
  return body.length > WRITE_SIZE_BYTES_MAX || utf8(body).length > WRITE_SIZE_BYTES_MAX;
}

interface Held {
  readonly attempt: Attempt;
  readonly resolve: (reply: Reply | undefined) => void;
  readonly reject: (error: unknown) => void;
  batch?: Batch;
  follows?: true;
}

/** Hold a write with `add` until it has a reply. An abort calls `remove`. */
function awaitReply(
  attempt: Attempt,
  add: (held: Held) => void,
  remove: (held: Held) => void,
): Promise<Reply | undefined> {
  const { signal } = attempt;
  let unfollow: (() => void) | undefined;
  return new Promise<Reply | undefined>((resolve, reject) => {
    const held: Held = { attempt, resolve, reject };
    add(held);
    unfollow = onAbort(signal, () => {
      remove(held);
      held.batch?.abandon(held);
      reject(signal.reason);
    });
  }).finally(unfollow);
}

/** Decides when the writes to one ledger with the same credentials leave. */
class Queue {
  readonly batches: Batches;
  readonly ledgerPath: string;
  readonly #remove: () => void;
  readonly #held = new Set<Held>();
  readonly #inFlight = new Map<object, number>();
  #latest: object | undefined;
  #heldUntilMs = 0;
  #timer: ReturnType<typeof setTimeout> | undefined;
  #flushesSoon = false;

  constructor(batches: Batches, ledgerPath: string, remove: () => void) {
    this.batches = batches;
    this.ledgerPath = ledgerPath;
    this.#remove = remove;
  }

  get isIdle(): boolean {
    return this.#inFlight.size === 0 && !this.#flushesSoon;
  }

  /** Wait for a batch and its response. Undefined: the caller must send it alone. */
  hold(attempt: Attempt): Promise<Reply | undefined> {
    const reply = awaitReply(
      attempt,
      (held) => this.#held.add(held),
      (held) => this.#held.delete(held),
    );
    const waitMs = this.#heldUntilMs - performance.now();
    if (waitMs <= 0 || this.#held.size >= WRITES_PER_BATCH_MAX) this.flushSoon();
    else if (!this.#flushesSoon) this.#timer ??= setTimeout(() => this.flushSoon(), waitMs);
    return reply;
  }

  departed(request: object): void {
    this.#inFlight.set(request, performance.now());
    this.#latest = request;
    this.#heldUntilMs = performance.now() + this.batches.holdMs;
  }

  ended(request: object): void {
    const departedMs = this.#inFlight.get(request);
    if (departedMs === undefined) return;
    this.#inFlight.delete(request);
    this.batches.holdMs = Math.max(HOLD_MS_MIN, Math.min(HOLD_MS_MAX, 2 * (performance.now() - departedMs)));
    if (request === this.#latest) {
      this.#latest = undefined;
      this.#heldUntilMs = 0;
    }
    if (!this.#latest && this.#held.size) this.flushSoon();
    if (!this.#held.size) this.#stopTimer();
    if (this.isIdle) this.#remove();
  }

  /** Send the held writes after the callers that are ready now, whose next writes then join them. */
  flushSoon(): void {
    this.#stopTimer();
    if (!this.#flushesSoon) soon(() => this.#flush());
    this.#flushesSoon = true;
  }

  #stopTimer(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
  }

  #flush(): void {
    this.#flushesSoon = false;
    if (this.batches.isPaused) {
      for (const held of this.#held) held.resolve(undefined);
      this.#held.clear();
    }
    const isLone = this.#held.size === 1;
    while (this.#held.size) {
      const writes = this.#take();
      if (isLone && writes.size === 1) for (const held of writes.keys()) held.resolve(undefined);
      else void new Batch(this, writes).run();
    }
    if (this.isIdle) this.#remove();
  }

  /** Remove the writes of one batch, and return them with their JSON. A series ends with its batch. */
  #take(): Map<Held, string> {
    const writes = new Map<Held, string>();
    let sizeBytes = 0;
    for (const first of this.#held) {
      this.#held.delete(first);
      for (const held of this.batches.series(first)) {
        const { method, path, body } = held.attempt;
        const { Authorization: _, "Content-Type": __, ...headers } = held.attempt.headers;
        const target = path.slice(this.ledgerPath.length);
        const text = JSON.stringify({ method, target, headers, body, follows: held.follows });
        writes.set(held, text);
        sizeBytes += utf8(text).length;
        if (writes.size === WRITES_PER_BATCH_MAX || sizeBytes >= BATCH_SIZE_BYTES_MAX) return writes;
      }
    }
    return writes;
  }
}

/** One request with several writes. It has its own signal, so that no caller can abort it for all. */
class Batch {
  readonly #queue: Queue;
  readonly #writes: readonly Held[];
  readonly #waiting: Set<Held>;
  readonly #deadline: Deadline;
  readonly #attempt: Attempt;
  #isAbandoned = false;

  constructor(queue: Queue, writes: Map<Held, string>) {
    this.#queue = queue;
    this.#writes = [...writes.keys()];
    this.#waiting = new Set(this.#writes);
    this.#deadline = new Deadline(queue.batches.timeoutMs, undefined);
    const authorization = this.#writes[0]?.attempt.headers.Authorization;
    this.#attempt = {
      method: "POST",
      path: `${queue.ledgerPath}/writes`,
      headers: { "Content-Type": "application/json", ...(authorization && { Authorization: authorization }) },
      body: `{"writes":[${[...writes.values()].join()}]}`,
      signal: this.#deadline.signal,
    };
  }

  /** Never rejects: the callers get the errors. */
  async run(): Promise<void> {
    this.#queue.departed(this);
    try {
      const response = await this.#send();
      if (response.ok) await this.#read(response);
      else this.#refused(response, await textOf(response, this.#deadline));
    } catch (error) {
      for (const held of this.#waiting) held.reject(ownCopy(error));
    } finally {
      this.#deadline.close();
      this.#queue.ended(this);
    }
  }

  abandon(held: Held): void {
    if (!this.#waiting.delete(held)) return;
    this.#isAbandoned = true;
    this.#endIfUnawaited();
  }

  /** A complete response is read to its end, so that its connection can be used again. */
  #endIfUnawaited(): void {
    if (this.#waiting.size) return;
    this.#queue.ended(this);
    if (this.#isAbandoned) this.#deadline.close();
  }

  #send(): Promise<Response> {
    for (const held of this.#writes) held.batch = this;
    const response = this.#queue.batches.send(this.#attempt);
    for (const { attempt } of this.#writes) attempt.endpoint = this.#attempt.endpoint;
    return response;
  }

  async #read(response: Response): Promise<void> {
    for await (const line of linesOf(response, this.#deadline, 0, true)) {
      const { index, status, headers } = envelopeOf(line);
      const held = this.#writes[index];
      if (!held) throw malformed(`the response names the write ${index}, which was not sent`);
      if (!this.#waiting.delete(held)) continue;
      held.resolve({ status, headers, body: () => decode<{ body: unknown }>(line).body });
      this.#queue.flushSoon();
      this.#endIfUnawaited();
    }
    if (this.#waiting.size)
      throw new Unavailable("connection-lost", "the response ended before the outcome of this write");
  }

  #refused({ status, headers }: Response, text: string): void {
    const body = () => problemOf(headers, text);
    const error = errorOf(body(), status);
    const goAlone = hasCode(error, "upgrade-incomplete") || (status < 500 && status !== 429);
    if (goAlone && !hasCode(error, "unauthenticated", "forbidden", "ledger-unknown")) {
      this.#queue.batches.pausedUntilMs = performance.now() + PAUSE_MS;
    }
    for (const held of this.#waiting) {
      if (goAlone) {
        held.attempt.onFailure?.(error);
        held.attempt.endpoint = undefined;
      }
      held.resolve(goAlone ? undefined : { status, headers, body });
    }
  }
}

interface Envelope extends Omit<Reply, "body"> {
  readonly index: number;
}

function envelopeOf(line: string): Envelope {
  let found: Envelope;
  try {
    found = JSON.parse(line);
  } catch (cause) {
    throw malformed("the response is not readable as JSON", cause);
  }
  if (Number.isInteger(found?.index) && Number.isInteger(found.status) && isPlainObject(found.headers))
    return found;
  throw malformed("a line of the response lacks index, status or headers");
}

/** An error for one caller, who adds its idempotency key to it. */
function ownCopy(error: unknown): unknown {
  if (!(error instanceof SteleError)) return error;
  return new (error.constructor as typeof SteleError)(error.code, error.message, { cause: error.cause });
}
