/** HTTP requests with failover, retries and deadlines. They go only to the given endpoints. */

import { type Attempt, Batches, type Reply } from "./batching.js";
import { linesOf, problemOf, textOf } from "./body.js";
import { decode } from "./decoding.js";
import { isPlainObject, wellFormed } from "./encoding.js";
import { errorOf, invalid, malformed, type SteleError, Unavailable } from "./errors.js";
import type { CallOptions, ClientOptions } from "./options.js";
import {
  checkResult,
  type Effect,
  type Expected,
  finalError,
  isRefusal,
  isTemporary,
  Successes,
} from "./outcome.js";
import type { Target } from "./read-set.js";
import { abortable, backoffMs, Deadline, Semaphore, sleep } from "./waiting.js";
import { type Turn, WriteOrder } from "./write-order.js";

const TIMEOUT_MS_DEFAULT = 45_000;
const TIMEOUT_MS_MAX = 2 ** 31 - 1;
const ATTEMPT_TIMEOUT_MS = 12_000;
const RETRY_AFTER_MS_MAX = 10_000;
const REQUESTS_AT_ONCE = 128;
const TRANSACTIONS_AT_ONCE = 64;

/** Node.js's causes for a request of which nothing was sent. Browsers name no cause. */
const NEVER_CONNECTED =
  /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT)$|CERT|_LEAF_|WRONG_VERSION/;

export type Query = Record<string, string | number | undefined>;

export interface Request extends Effect {
  method?: "PUT" | "POST" | "PATCH" | "DELETE";
  path: string;
  query?: Query;
  /** Gives more of the query. It runs once, when the write has its place in the order of calls. */
  prepare?: (() => Promise<Query>) | undefined;
  headers?: Record<string, string>;
  body?: string;
  expects?: Expected;
  /** What it may write, if it writes documents. */
  targets?: readonly Target[] | undefined;
  /** Whether it writes only if a condition holds. */
  isConditional?: boolean;
  /** Names of the documents that it writes. It commits after this client's earlier writes of them. */
  documents?: readonly string[];
  /** Whether to repeat after a temporary error; by default, always. */
  repeats?: (error: SteleError, mayHaveHappened: boolean) => boolean;
  attemptTimeoutMs?: number;
  /** How long an attempt may outlast its timeout and the call's deadline, after which none begins. */
  extraWaitMs?: number;
  /** Whether its stream has no line that marks the end. */
  mayEnd?: boolean;
  onHeaders?: (headers: Headers) => void;
  /** Called when a failed attempt may have been carried out. */
  onDoubt?: () => void;
}

/** A write must say how to recognise a node's success. */
export type WriteRequest = Request & { expects: Expected };

export interface Stream {
  lines: AsyncIterable<string>;
  /** Prefer other endpoints from now on. */
  failOver(): void;
  close(): void;
}

/** On success, it must close the deadline or pass it on. */
type Reader<T> = (response: Response, deadline: Deadline, endpoint: string) => Promise<T>;

/** The state of one call across its attempts. */
interface Call {
  readonly request: Request;
  readonly signal: AbortSignal | undefined;
  readonly deadline: Deadline;
  readonly untilMs: number;
  readonly turn: Turn | undefined;
  mayHaveHappened: boolean;
  retryAfterMs: number;
}

export class Transport {
  /** Without this limit, requests that begin transactions would delay the open ones until they expire. */
  readonly transactions = new Semaphore(TRANSACTIONS_AT_ONCE);
  readonly #requests = new Semaphore(REQUESTS_AT_ONCE);
  readonly #order = new WriteOrder();
  readonly #successes = new Successes();
  /** Best first. A follower forwards to the leader. */
  readonly #endpoints: Set<string>;
  readonly #options: ClientOptions;
  readonly #batches: Batches | undefined;

  constructor(endpoints: string | readonly string[], options: ClientOptions) {
    const given = typeof endpoints === "string" ? endpoints.split(",") : endpoints;
    if (!given?.length) throw invalid("give at least one endpoint");
    this.#endpoints = new Set(given.map(parseEndpoint));
    this.#options = options;
    if (options.batchWrites ?? true)
      this.#batches = new Batches((attempt) => this.#fetch(attempt), ATTEMPT_TIMEOUT_MS);
  }

  get renewsToken(): boolean {
    return typeof this.#options.token === "function";
  }

  timeoutMs(options: CallOptions): number {
    const timeoutMs = options.timeoutMs ?? this.#options.timeoutMs ?? TIMEOUT_MS_DEFAULT;
    if (typeof timeoutMs !== "number" || !(timeoutMs > 0))
      throw invalid(`timeoutMs must be a positive number, not ${timeoutMs}`);
    return Math.min(timeoutMs, TIMEOUT_MS_MAX);
  }

  call<T>(request: Request, options: CallOptions, parse: (text: string) => T = decode): Promise<T> {
    return this.#send(request, options, async (response, deadline, endpoint) => {
      const text = await textOf(response, deadline);
      deadline.close();
      const { expects } = request;
      const result = expects === "no content" ? undefined : parse(text);
      if (expects) this.#successes.check(expects, endpoint, response, result);
      return result as T;
    });
  }

  /** Open a stream, which the caller must close. It fails after `silenceMs` without data. */
  open(request: Request, options: CallOptions, silenceMs: number): Promise<Stream> {
    return this.#send(request, options, async (response, deadline, endpoint) => ({
      lines: linesOf(response, deadline, silenceMs, request.mayEnd),
      failOver: () => this.#demote(endpoint),
      close: () => deadline.close(),
    }));
  }

  async #send<T>(request: Request, options: CallOptions, read: Reader<T>): Promise<T> {
    const { signal } = options;
    const timeoutMs = this.timeoutMs(options);
    const deadline = new Deadline(Math.min(timeoutMs + (request.extraWaitMs ?? 0), TIMEOUT_MS_MAX), signal);
    const untilMs = performance.now() + timeoutMs;
    const turn = request.documents && this.#order.join(request.documents);
    const call = { request, signal, deadline, untilMs, turn, mayHaveHappened: false, retryAfterMs: 0 };
    try {
      if (request.prepare) request.query = { ...request.query, ...(await request.prepare()) };
      if (turn?.blockers.size) {
        const result = await this.#inSeries<T>(call, turn);
        if (result !== undefined) return result;
        await abortable(turn.ready(), deadline.signal);
      }
      return await this.#requests.run(() => this.#retry(call, read), deadline.signal);
    } catch (error) {
      throw finalError(error, request, call.mayHaveHappened);
    } finally {
      deadline.close();
      if (turn) this.#order.leave(turn);
    }
  }

  /** The result of a write that has left with its predecessor; undefined if it must be sent by itself. */
  async #inSeries<T>(call: Call, turn: Turn): Promise<T | undefined> {
    if (!this.#batches) return undefined;
    const [attempt, deadline] = await this.#begin(call, Infinity);
    try {
      const reply = await this.#batches.follow(attempt, turn);
      return reply && resultIn<T>(reply, call, deadline);
    } catch (error) {
      this.#failed(call, attempt, error);
      call.signal?.throwIfAborted();
      if (!mayRepeat(error, call) || performance.now() + call.retryAfterMs >= call.untilMs) throw error;
      if (call.retryAfterMs) await sleep(call.retryAfterMs, call.deadline.signal);
      return undefined;
    } finally {
      deadline.close();
    }
  }

  async #retry<T>(call: Call, read: Reader<T>): Promise<T> {
    for (let failures = 0; ; failures++) {
      try {
        return await this.#attempt(call, read);
      } catch (error) {
        call.signal?.throwIfAborted();
        const waitMs = call.retryAfterMs + backoffMs(failures);
        if (!mayRepeat(error, call) || performance.now() + waitMs >= call.untilMs) throw error;
        await sleep(waitMs, call.deadline.signal);
      }
    }
  }

  /** The next attempt of a call, and its deadline, which the caller must close. */
  async #begin(call: Call, timeoutMs: number): Promise<[Attempt, Deadline]> {
    const { request, turn } = call;
    const headers = await abortable(this.#headers(request), call.deadline.signal);
    const path = request.path + queryText(request.query ?? {});
    const leftMs = Math.max(0, call.untilMs - performance.now());
    const waitMs = Math.min(timeoutMs, leftMs) + (request.extraWaitMs ?? 0);
    const deadline = new Deadline(Math.min(waitMs, TIMEOUT_MS_MAX), call.signal);
    const { method = "GET", body } = request;
    call.retryAfterMs = 0;
    const onFailure = (error: unknown) => noteFailure(call, error);
    return [{ method, path, headers, body, turn, signal: deadline.signal, onFailure }, deadline];
  }

  async #attempt<T>(call: Call, read: Reader<T>): Promise<T> {
    const { request } = call;
    const [attempt, deadline] = await this.#begin(call, request.attemptTimeoutMs ?? ATTEMPT_TIMEOUT_MS);
    let queue = this.#batches?.queue(attempt);
    try {
      if (queue && (!queue.isIdle || call.turn?.followers.length)) {
        const reply = await queue.hold(attempt);
        if (reply) return resultIn(reply, call, deadline);
        queue = this.#batches?.queue(attempt);
      }
      queue?.departed(attempt);
      deadline.signal.throwIfAborted();
      const response = await this.#fetch(attempt);
      request.onHeaders?.(response.headers);
      if (response.ok) return await read(response, deadline, attempt.endpoint ?? "");
      const text = await textOf(response, deadline);
      throw refusal(call, response.status, response.headers, problemOf(response.headers, text));
    } catch (error) {
      deadline.close();
      this.#failed(call, attempt, error);
      throw error;
    } finally {
      queue?.ended(attempt);
    }
  }

  #failed(call: Call, { endpoint }: Attempt, error: unknown): void {
    if (endpoint === undefined) return;
    noteFailure(call, error);
    // After stream-gap, the failure of the earlier write decides.
    if (isTemporary(error) && !call.retryAfterMs && error.code !== "stream-gap") this.#demote(endpoint);
  }

  async #fetch(attempt: Attempt): Promise<Response> {
    const { method, path, headers, body = null, signal } = attempt;
    const [endpoint = ""] = this.#endpoints;
    attempt.endpoint = endpoint;
    const init: RequestInit = { method, headers, body, signal, redirect: "manual", cache: "no-store" };
    return (this.#options.fetch ?? fetch)(endpoint + path, init).catch((cause: unknown) => {
      signal.throwIfAborted();
      throw connectionError(endpoint, cause);
    });
  }

  async #headers(request: Request): Promise<Record<string, string>> {
    const headers = new Map(Object.entries(request.headers ?? {}));
    if (request.body !== undefined) headers.set("Content-Type", "application/json");
    if (request.idempotencyKey) headers.set("Idempotency-Key", request.idempotencyKey);
    const source = this.#options.token;
    if (source !== undefined) {
      const token = typeof source === "function" ? await source() : source;
      // The error of fetch for a bad header would quote the token.
      if (typeof token !== "string" || !/^[!-~]+$/.test(token.trim()))
        throw invalid("a token is a string of visible ASCII characters");
      headers.set("Authorization", `Bearer ${token.trim()}`);
    }
    return Object.fromEntries(headers);
  }

  #demote(endpoint: string): void {
    this.#endpoints.delete(endpoint);
    this.#endpoints.add(endpoint);
  }
}

/** The result of a write that has left with others. Every such write responds with a JSON object. */
function resultIn<T>(reply: Reply, call: Call, deadline: Deadline): T {
  deadline.close();
  const [headers, body] = [new Headers(reply.headers), reply.body()];
  call.request.onHeaders?.(headers);
  if (reply.status < 200 || reply.status >= 300) throw refusal(call, reply.status, headers, body);
  if (!isPlainObject(body)) throw malformed("the response is not a JSON object");
  if (call.request.expects) checkResult(call.request.expects, body);
  return body as T;
}

/** The error for a response that is not a success. Sets how long the call waits before a retry. */
function refusal(call: Call, status: number, headers: Headers, problem: unknown): SteleError {
  const error = errorOf(problem, status);
  // Other problems end with an election or on another node, sooner than Retry-After can say.
  if (status === 429 || error.code === "overloaded")
    call.retryAfterMs = Math.min(RETRY_AFTER_MS_MAX, 1_000 * Number(headers.get("Retry-After")) || 0);
  return error;
}

function parseEndpoint(text: string): string {
  if (typeof text !== "string") throw invalid(`an endpoint is a string, not ${typeof text}`);
  const full = text.includes("://") ? text : `http://${text.trim()}`;
  const url = URL.canParse(full) ? new URL(full) : undefined;
  if (!url || !/^https?:$/.test(url.protocol) || url.href !== `${url.origin}/`) {
    throw invalid("an endpoint is http://host:port or https://host:port, without a path or password");
  }
  return url.origin;
}

function queryText(query: Query): string {
  const pairs = Object.entries(query)
    .filter(([, value]) => value !== undefined)
    .map(([name, value]) => `${name}=${encodeURIComponent(wellFormed(String(value), name))}`);
  return pairs.length ? `?${pairs.join("&")}` : "";
}

function connectionError(endpoint: string, cause: unknown): Unavailable {
  const reason = (cause as { cause?: { code?: string } } | undefined)?.cause?.code;
  const code = NEVER_CONNECTED.test(reason ?? "") ? "unreachable" : "connection-lost";
  const detail = reason ?? `${cause}. For a web page, the node's cors_origins must list the page's origin`;
  return new Unavailable(code, `no response from ${endpoint}: ${detail}`, { cause });
}

function noteFailure(call: Call, error: unknown): void {
  if (isRefusal(error)) return;
  call.mayHaveHappened = true;
  call.request.onDoubt?.();
}

function mayRepeat(error: unknown, call: Call): boolean {
  return isTemporary(error) && (call.request.repeats?.(error, call.mayHaveHappened) ?? true);
}
