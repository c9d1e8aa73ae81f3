/** Interactive transactions, which run again after a conflict or a change of leader. */

import type { Channel } from "./channel.js";
import { listOf, resultOf } from "./decoding.js";
import { documentPath, encode, encodeBody, idempotencyKeyOf, tablePath } from "./encoding.js";
import {
  ConditionFailed,
  Conflict,
  invalid,
  OutcomeUnknown,
  ServerFailed,
  SteleError,
  Unavailable,
} from "./errors.js";
import type { KeyRange, Update, WriteOptions } from "./options.js";
import { queryResult, statementRequest } from "./queries.js";
import { paged } from "./reads.js";
import type { Committed, Data, QueryResult, TransactionDocument } from "./results.js";
import type { Request } from "./transport.js";
import { backoffMs, Deadline, Semaphore, sleep } from "./waiting.js";

const ABORT_TIMEOUT_MS = 1_000;

/** The response that opens a transaction. With `committed`, the transaction is a replay of that one. */
interface Begun {
  session: string;
  idempotency_key?: string;
  committed?: Committed;
}

/** `transact` has committed with this key before, and the function did not reproduce that result. */
export class CommittedEarlier extends Conflict {
  override name = "CommittedEarlier";
  override mayHaveHappened = true;
  /** The block and the revisions of the first commit. Nothing was written again. */
  readonly committed: Committed;

  constructor(committed: Committed, cause: unknown) {
    super(
      "idempotency-key-reused",
      `the idempotency key has committed block ${committed.seq}. The function ran again on the state before ` +
        "that block, and threw or wrote something else: see `committed` for what was written",
      { cause },
    );
    this.committed = { ...committed, revisions: listOf(committed.revisions) };
  }
}

/** Reads one state of the ledger, with its own writes. Its reads are not proved. */
export class Transaction {
  readonly id: string;
  readonly #session: Session;

  constructor(session: Session) {
    this.id = session.first?.tx ?? session.id;
    this.#session = session;
  }

  /** Throws NotFound, also for a deleted document. */
  async get<T = Data>(table: string, key: string): Promise<TransactionDocument<T>> {
    return resultOf(await this.#session.call({ path: documentPath(table, key) }));
  }

  async put(table: string, key: string, data: object): Promise<void> {
    await this.#session.call(
      { method: "PUT", path: documentPath(table, key), body: encode(data, "data") },
      String,
    );
  }

  /** Change some fields, and return the new document. This also reads it. */
  async update<T = Data>(table: string, key: string, update: Update): Promise<TransactionDocument<T>> {
    return resultOf(
      await this.#session.call({ method: "PATCH", path: documentPath(table, key), body: encodeBody(update) }),
    );
  }

  async delete(table: string, key: string): Promise<void> {
    await this.#session.call({ method: "DELETE", path: documentPath(table, key) }, String);
  }

  scan<T = Data>(table: string, range: KeyRange = {}): AsyncGenerator<TransactionDocument<T>> {
    return paged("documents", range, (query) =>
      this.#session.call({ path: `${tablePath(table)}/documents`, query }),
    );
  }

  async query<T = Data>(statement: string, parameters: readonly unknown[] = []): Promise<QueryResult<T>> {
    return queryResult(
      this.#session.channel,
      await this.#session.call(statementRequest(statement, parameters)),
    );
  }
}

/** One run of a transaction on the leader. It sends its requests one at a time, in order. */
class Session {
  readonly channel: Channel;
  readonly id: string;
  /** In a replay, what the idempotency key has committed. */
  readonly first: Committed | undefined;
  /** Why it cannot commit, even if the function has caught the error. */
  failure: unknown;
  readonly #options: WriteOptions;
  readonly #key: string | undefined;
  readonly #turns = new Semaphore(1);
  #pending = 0;
  #steps = 0;
  #isOpen = true;

  constructor(channel: Channel, begun: Begun, options: WriteOptions) {
    this.channel = channel;
    this.id = encodeURIComponent(begun.session);
    this.first = begun.committed;
    this.#key = begun.idempotency_key;
    this.#options = options;
  }

  async call<T>(request: Request, parse?: (text: string) => T): Promise<T> {
    this.#pending++;
    try {
      return await this.#turns.run(() => this.#send(request, parse));
    } finally {
      this.#pending--;
    }
  }

  async run<T>(work: (transaction: Transaction) => T | Promise<T>): Promise<T> {
    let result: T;
    try {
      if (this.#key !== this.#options.idempotencyKey)
        throw invalid("the leader ignores the idempotency key of a transaction: upgrade the nodes");
      result = await work(new Transaction(this));
      if (this.failure) throw this.failure;
      if (this.#pending)
        throw invalid("the function returned before its requests, so nothing was written: await each");
    } catch (error) {
      await this.#abort();
      throw this.failure ?? error;
    }
    await this.#commit();
    return result;
  }

  async #send<T>(request: Request, parse?: (text: string) => T): Promise<T> {
    if (!this.#isOpen)
      throw invalid("the transaction has ended: await each of its requests within its function");
    if (this.failure) throw this.failure;
    const step: Request = {
      ...request,
      path: `/sessions/${this.id}${request.path}`,
      // An update or statement must not run twice, and browsers resend a request if its connection breaks.
      headers: { "Stele-Step": String(++this.#steps) },
      repeats: (error) => error.code === "rate-limited",
    };
    try {
      return await this.channel.call(step, this.#options, parse);
    } catch (error) {
      // A request that the abort has overtaken must not replace the error of the function.
      if (this.#isOpen && (mayRunAgain(error) || error instanceof ServerFailed)) this.failure = error;
      throw error;
    }
  }

  async #commit(): Promise<void> {
    this.#isOpen = false;
    try {
      // A repeated commit returns the first outcome, also from a new leader.
      await this.channel.write({ method: "POST", path: `/sessions/${this.id}/commit` }, this.#options);
    } catch (error) {
      if (error instanceof OutcomeUnknown) error.tx = this.first?.tx ?? this.id;
      if (error instanceof SteleError) error.idempotencyKey = this.#key;
      this.failure = error;
      throw error;
    }
  }

  async #abort(): Promise<void> {
    this.#isOpen = false;
    try {
      const request: Request = { method: "DELETE", path: `/sessions/${this.id}`, repeats: () => false };
      await this.channel.call(request, { timeoutMs: ABORT_TIMEOUT_MS }, String);
    } catch (error) {
      // The transaction expires anyway, and the caller needs the error that ended it.
      if (!(error instanceof SteleError)) throw error;
    }
  }
}

function mayRunAgain(error: unknown): boolean {
  return error instanceof ConditionFailed || error instanceof Unavailable;
}

export async function transact<T>(
  channel: Channel,
  work: (transaction: Transaction) => T | Promise<T>,
  options: WriteOptions,
): Promise<T> {
  if (typeof work !== "function")
    throw invalid("transact takes a function: pass a list of operations to write");
  const deadline = new Deadline(channel.transport.timeoutMs(options), options.signal);
  const begin: Request = { method: "POST", path: "/sessions", body: encodeBody({ queues: true }) };
  if (options.idempotencyKey !== undefined) begin.idempotencyKey = idempotencyKeyOf(options.idempotencyKey);
  try {
    return await channel.transport.transactions.run(async () => {
      for (let failures = 0; ; failures++) {
        const begun = await channel.call<Begun>(begin, { ...options, signal: deadline.signal });
        const session = new Session(channel, begun, options);
        try {
          return await session.run(work);
        } catch (error) {
          if (!mayRunAgain(session.failure)) {
            if (!session.first || options.signal?.aborted) throw error;
            const earlier = new CommittedEarlier(session.first, error);
            earlier.idempotencyKey = options.idempotencyKey;
            throw earlier;
          }
          await sleep(backoffMs(failures), options.signal);
          if (deadline.signal.aborted) throw error;
        }
      }
    }, deadline.signal);
  } finally {
    deadline.close();
  }
}
