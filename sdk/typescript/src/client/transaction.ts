/** Interactive transactions, which run again after a conflict or a change of leader. */

import type { Channel } from "./channel.js";
import { listOf, resultOf } from "./decoding.js";
import {
  checkCount,
  documentPath,
  encode,
  encodeBody,
  idempotencyKeyOf,
  isPlainObject,
  tablePath,
} from "./encoding.js";
import { ConditionFailed, Conflict, hasCode, invalid, SteleError, VersionMismatch } from "./errors.js";
import { sentIn } from "./expected.js";
import type { KeyRange, PutOptions, Update, WriteOptions } from "./options.js";
import { OutsideWrites } from "./outside-writes.js";
import { effectOf, queryResult, statementRequest, targetsOf } from "./queries.js";
import { type Page, paged } from "./reads.js";
import type { Committed, Data, QueryResult, TransactionDocument } from "./results.js";
import { type Begun, callsForRerun, Session } from "./session.js";
import type { Request } from "./transport.js";
import type { VerifiedWrite } from "./verified-write.js";
import { abortable, backoffMs, Deadline, sleep } from "./waiting.js";

type Work<T> = (transaction: Transaction) => T | Promise<T>;
type Precondition = Pick<PutOptions, "ifVersion" | "ifAbsent">;
type VersionPrecondition = Pick<PutOptions, "ifVersion">;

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
  /** Paths of the documents that it has written. Reading them again cannot conflict. */
  readonly #written = new Set<string>();

  constructor(session: Session) {
    this.id = session.tx;
    this.#session = session;
  }

  /** With the option `verify`, once `transact` has returned: the block, and the revisions with their receipts. */
  get committed(): Committed | undefined {
    return this.#session.result;
  }

  /** Throws NotFound, also for a deleted document. */
  get<T = Data>(table: string, key: string): Promise<TransactionDocument<T>>;
  get<T>(table: string, key: string, options?: unknown): Promise<TransactionDocument<T>> {
    return this.#session.step(() => {
      refuseOthers(options);
      return () => this.#read<T>(table, key);
    });
  }

  /** With `ifVersion` or `ifAbsent`, it reads the document first, and may throw VersionMismatch. */
  put(table: string, key: string, data: object, options?: Precondition): Promise<void> {
    return this.#session.step(() =>
      this.#writing<void>(
        table,
        key,
        { method: "PUT", body: encode(data, "data"), expects: "no content" },
        options,
      ),
    );
  }

  /** Change some fields, and return the new document. This also reads it. */
  update<T = Data>(
    table: string,
    key: string,
    update: Update,
    options?: VersionPrecondition,
  ): Promise<TransactionDocument<T>> {
    return this.#session.step(() => {
      const body = encodeBody(update);
      const write = this.#writing<object>(
        table,
        key,
        { method: "PATCH", body, expects: "document" },
        options,
      );
      return async () => resultOf(await write());
    });
  }

  delete(table: string, key: string, options?: VersionPrecondition): Promise<void> {
    return this.#session.step(() =>
      this.#writing<void>(table, key, { method: "DELETE", expects: "no content" }, options),
    );
  }

  scan<T = Data>(table: string, range: KeyRange = {}): AsyncGenerator<TransactionDocument<T>> {
    refuseOthers(range, "prefix", "after", "limit");
    return paged("documents", range, (query) =>
      this.#session.step(() => async () => {
        const page = await this.#session.send<Page>({ path: `${tablePath(table)}/documents`, query });
        this.#session.reads.addRange(table, { ...range, last: page.next?.toString() });
        return page;
      }),
    );
  }

  query<T = Data>(statement: string, parameters?: readonly unknown[]): Promise<QueryResult<T>>;
  query<T>(
    statement: string,
    parameters: readonly unknown[] = [],
    options?: unknown,
  ): Promise<QueryResult<T>> {
    return this.#session.step(() => {
      refuseOthers(options);
      const request: Request = { ...statementRequest(statement, parameters), expects: "rows" };
      if (this.#session.sent && effectOf(statement) !== "nothing")
        throw invalid("verify cannot check what a statement writes: use put, update and delete");
      const targets = targetsOf(statement);
      this.#session.reads.addStatement(targets);
      if (effectOf(statement) !== "nothing") request.targets = targets;
      return async () => queryResult(this.#session.channel, await this.#session.send(request));
    });
  }

  /** The task of a step that writes one document. */
  #writing<T>(table: string, key: string, write: Partial<Request>, options?: Precondition): () => Promise<T> {
    refuseOthers(options, "ifVersion", "ifAbsent");
    const request = { ...write, path: documentPath(table, key), targets: [{ table, key }] };
    const { ifVersion, ifAbsent } = options ?? {};
    if (ifVersion !== undefined) checkCount(ifVersion, "ifVersion");
    return async () => {
      const { sent } = this.#session;
      const [earlier, now] = [sent?.get(request.path), sent && sentIn(request)[0]];
      if (earlier?.data && now?.data === null)
        throw invalid("verify cannot check the delete of a document that the transaction has put");
      if (ifAbsent || ifVersion !== undefined) await this.#require(table, key, { ifVersion, ifAbsent });
      const result = await (request.method === "PUT"
        ? this.#session.send<T>(request)
        : this.#sendReading<T>(table, key, request));
      this.#written.add(request.path);
      if (earlier && now?.updates) earlier.updates = [...(earlier.updates ?? []), ...now.updates];
      else if (now) sent?.set(request.path, { ...now, mayCascade: earlier?.mayCascade || now.data === null });
      return result;
    };
  }

  /** The commit checks this read, so the precondition still holds then. */
  async #require(table: string, key: string, { ifVersion, ifAbsent }: Precondition): Promise<void> {
    const found = await this.#read(table, key).catch((error: unknown) => {
      if (!hasCode(error, "not-found")) throw error;
    });
    const name = `document ${JSON.stringify(key)} of table ${table}`;
    if (ifAbsent && found)
      throw new VersionMismatch("version-mismatch", `${name} exists, but must not exist`);
    if (ifVersion === undefined || found?.version === ifVersion) return;
    if (!found || found.version !== undefined)
      throw new VersionMismatch("version-mismatch", `${name} is not at version ${ifVersion}`);
    throw invalid(
      `the transaction has written ${name}, so it has no version: pass ifVersion with the first write`,
    );
  }

  async #read<T>(table: string, key: string): Promise<TransactionDocument<T>> {
    return resultOf(
      await this.#sendReading(table, key, { path: documentPath(table, key), expects: "document" }),
    );
  }

  /** Send a request that reads the document, and note the read. */
  async #sendReading<T>(table: string, key: string, request: Request): Promise<T> {
    let exists = true;
    try {
      return await this.#session.send<T>(request);
    } catch (error) {
      exists = !hasCode(error, "not-found");
      throw error;
    } finally {
      if (!this.#written.has(request.path)) this.#session.reads.addKey(table, key, exists);
    }
  }
}

/** JavaScript lets a program pass the options that the ledger's method of the same name has. */
function refuseOthers(options: unknown, ...known: string[]): void {
  if (!isPlainObject(options)) return;
  for (const [name, value] of Object.entries(options)) {
    if (value !== undefined && !known.includes(name))
      throw invalid(`a step of a transaction has no option ${name}: remove it`);
  }
}

export async function transact<T>(
  channel: Channel,
  work: Work<T>,
  options: WriteOptions,
  verified?: VerifiedWrite,
): Promise<T> {
  if (typeof work !== "function")
    throw invalid("transact takes a function: pass a list of operations to write");
  refuseGenerator(work);
  const begin: Request = {
    method: "POST",
    path: "/sessions",
    body: encodeBody({ queues: true }),
    expects: "begun",
  };
  const { idempotencyKey } = verified ?? options;
  if (idempotencyKey !== undefined) begin.idempotencyKey = idempotencyKeyOf(idempotencyKey);
  const deadline = new Deadline(channel.transport.timeoutMs(options), options.signal);
  let outside: OutsideWrites | undefined;
  try {
    const [result, last] = await channel.transport.transactions.run(async () => {
      for (let runs = 0; ; runs++) {
        const begun = await channel
          .call<Begun>(begin, { ...options, signal: deadline.signal })
          .catch((error: unknown) => {
            throw notCommitted(error, runs);
          });
        const session = new Session(channel, begun, options, verified);
        outside = new OutsideWrites(channel, outside);
        try {
          return [await runOnce(session, outside, work), session] as const;
        } catch (error) {
          if (!session.mayRunAgain) {
            if (!session.first || options.signal?.aborted) throw error;
            const earlier = new CommittedEarlier(session.first, error);
            earlier.idempotencyKey = options.idempotencyKey;
            throw earlier;
          }
          if (!session.first)
            await abortable(outside.checkRerun(session.reads, session.targets.length, error), options.signal);
          await sleep(backoffMs(runs), options.signal);
          if (deadline.signal.aborted) throw notCommitted(error, runs + 1);
        }
      }
    }, deadline.signal);
    await last.finish();
    return result;
  } catch (error) {
    if (error instanceof SteleError && outside?.hasWritten) error.mayHaveHappened = true;
    throw error;
  } finally {
    deadline.close();
  }
}

async function runOnce<T>(session: Session, outside: OutsideWrites, work: Work<T>): Promise<T> {
  try {
    return await session.run(async () => {
      const result = await outside.follow(() => work(new Transaction(session)));
      outside.checkWrites(session.targets.length);
      // A wrapper hides a generator function.
      if (!session.hasSent) refuseGenerator(result);
      return result;
    });
  } finally {
    outside.end();
  }
}

function refuseGenerator(value: unknown): void {
  if (/^\[object (Async)?Generator(Function)?\]$/.test(Object.prototype.toString.call(value)))
    throw invalid("transact does not run a generator: pass an async function without `*` and `yield`");
}

/** Add to the last error what the runs have left behind. */
function notCommitted(error: unknown, runs: number): unknown {
  if (!runs || !callsForRerun(error)) return error;
  error.message +=
    `. This call did not commit the transaction (runs of its function: ${runs}). ` +
    "If the function writes with the ledger instead of `tx`, each run has made those writes";
  if (error instanceof ConditionFailed)
    error.message += ". Otherwise move slow work out of the transaction, or try again when the others pause";
  return error;
}
