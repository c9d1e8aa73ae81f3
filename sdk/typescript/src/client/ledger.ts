import { changes } from "./changes.js";
import { Channel } from "./channel.js";
import { completeQuery, completeRows } from "./complete.js";
import { cosignedQuery, cosignedRows } from "./cosigned.js";
import { listOf, resultOf } from "./decoding.js";
import {
  checkCount,
  checkOptions,
  contextHeader,
  documentPath,
  encode,
  encodeBody,
  idempotencyKeyOf,
  tablePath,
} from "./encoding.js";
import { Gone, invalid } from "./errors.js";
import { sentIn } from "./expected.js";
import type { Guard } from "./guard.js";
import { withMajority } from "./majority.js";
import type {
  CallOptions,
  ChangesOptions,
  ConditionalOptions,
  GetOptions,
  HistoryOptions,
  KeyRange,
  Operation,
  PutOptions,
  QueryOptions,
  ReadOptions,
  ReceiptOptions,
  RowsOptions,
  TableOptions,
  TransactionOptions,
  Update,
  WriteOptions,
} from "./options.js";
import { provedDocument, provedHistory, receipt } from "./proved.js";
import { Prover } from "./prover.js";
import { query, rows } from "./queries.js";
import { paged, viewQuery } from "./reads.js";
import type {
  Change,
  Committed,
  Data,
  Document,
  LedgerInfo,
  Outcome,
  QueryResult,
  Revision,
  TableInfo,
  Updated,
  Written,
} from "./results.js";
import { type Transaction, transact } from "./transaction.js";
import type { Query, Request, WriteRequest } from "./transport.js";
import { VerifiedWrite } from "./verified-write.js";

const READ_OPTIONS = ["asOf", "asOfSeq", "consistency", "minSeq"] as const;
const QUERY_OPTIONS = [
  ...READ_OPTIONS,
  "strict",
  "idempotencyKey",
  "complete",
  "cosigned",
  "queryTimeoutMs",
] as const;

/** One ledger, from `Client.ledger`. The type `T` of a read is the caller's claim, and is not checked. */
export class Ledger {
  readonly name: string;
  readonly #channel: Channel;
  readonly #guard: Guard | undefined;

  constructor(channel: Channel, guard: Guard | undefined) {
    this.name = channel.binding.name;
    this.#channel = channel;
    this.#guard = guard;
  }

  /** The same ledger, whose transactions record this context, such as the end user and a reason. */
  withContext(context: object | null): Ledger {
    const { transport, binding } = this.#channel;
    return new Ledger(
      new Channel(transport, binding, context === null ? undefined : contextHeader(context)),
      this.#guard,
    );
  }

  async info(options: CallOptions = {}): Promise<LedgerInfo> {
    return resultOf(await this.#channel.call({ path: "" }, options));
  }

  /** Idempotent. Throws Conflict if the table exists with another declaration. */
  async createTable(table: string, options: TableOptions = {}): Promise<TableInfo> {
    checkOptions(options, "fields", "closed", "writeOnce");
    const body = encodeBody({
      fields: options.fields,
      closed: options.closed,
      write_once: options.writeOnce,
    });
    return resultOf(
      await this.#channel.write({ method: "PUT", path: tablePath(table), body, expects: "table" }, options),
    );
  }

  async table(table: string, options: CallOptions = {}): Promise<TableInfo> {
    return resultOf(await this.#channel.call({ path: tablePath(table), expects: "table" }, options));
  }

  /** All tables, also dropped ones. */
  async tables(options: CallOptions = {}): Promise<TableInfo[]> {
    const found: TableInfo[] = [];
    const all = paged<TableInfo>("tables", {}, ({ after }, sameBlock) =>
      this.#channel.call({ path: "/tables", query: { after, ...sameBlock } }, options),
    );
    for await (const table of all) found.push(table);
    return found;
  }

  /** Drop a table. Its history stays readable. */
  async dropTable(table: string, options: CallOptions = {}): Promise<void> {
    const { id } = await this.table(table, options);
    try {
      await this.#channel.write(
        { method: "DELETE", path: tablePath(table), query: { table_id: id }, expects: "table" },
        options,
      );
    } catch (error) {
      if (!(error instanceof Gone && error.mayHaveHappened)) throw error;
    }
  }

  /** Read a document. Throws NotFound or Gone, which a trust policy also proves. */
  async get<T = Data>(table: string, key: string, options: GetOptions = {}): Promise<Document<T>> {
    checkOptions(options, ...READ_OPTIONS, "version", "verify");
    if (options.verify ?? this.#guard) return provedDocument(this.#prover(), table, key, options);
    const request = {
      path: documentPath(table, key),
      query: { ...viewQuery(options), version: options.version },
    };
    return { ...resultOf<Document<T>>(await this.#channel.call(request, options)), verified: false };
  }

  /** The revisions of a document, newest first. A trust policy proves that none is missing. */
  async *history<T = Data>(
    table: string,
    key: string,
    options: HistoryOptions = {},
  ): AsyncGenerator<Revision<T>> {
    checkOptions(options, "limit", "verify");
    if (options.verify ?? this.#guard) return yield* provedHistory<T>(this.#prover(), table, key, options);
    const path = `${documentPath(table, key)}/history`;
    const all = paged<Revision<T>>("revisions", options, (page) =>
      this.#channel.call({ path, query: page }, options),
    );
    for await (const revision of all) yield { ...revision, verified: false };
  }

  /** The documents of a table in key order, all as of one block. They are not proved. */
  async *scan<T = Data>(table: string, options: KeyRange & ReadOptions = {}): AsyncGenerator<Document<T>> {
    checkOptions(options, ...READ_OPTIONS, "prefix", "after", "limit");
    const path = `${tablePath(table)}/documents`;
    const all = paged<Document<T>>("documents", options, (page, sameBlock) =>
      this.#channel.call({ path, query: { ...viewQuery(options), ...page, ...sameBlock } }, options),
    );
    for await (const document of all) yield { ...document, verified: false };
  }

  /** A verified receipt of a document or its absence, as JSON text for `verifyReceipt` and `stele verify`. */
  async receipt(table: string, key: string, options: ReceiptOptions = {}): Promise<string> {
    checkOptions(options, "version", "asOf", "asOfSeq", "history");
    const make = (awaited?: Query) =>
      receipt(this.#prover(awaited), table, key, options, this.#channel.binding.warn);
    const namesNoCosigners = this.#guard?.keys.given.cosigners() === "";
    return namesNoCosigners ? withMajority(this.#channel, options, make) : make();
  }

  async put(table: string, key: string, data: object, options: PutOptions = {}): Promise<Written> {
    checkOptions(options, "idempotencyKey", "verify", "ifVersion", "ifAbsent");
    return this.#write(
      { method: "PUT", path: documentPath(table, key), body: encode(data, "data") },
      options,
      [{ table, key }],
    );
  }

  /** Write a document under a generated key. */
  async add(table: string, data: object, options: WriteOptions = {}): Promise<Written> {
    checkOptions(options, "idempotencyKey", "verify");
    return this.#write(
      {
        method: "POST",
        path: `${tablePath(table)}/documents`,
        body: encode(data, "data"),
        targets: [{ table }],
      },
      options,
    );
  }

  /** Change some fields of the newest revision. It cannot conflict. */
  async update<T = Data>(
    table: string,
    key: string,
    update: Update,
    options: ConditionalOptions = {},
  ): Promise<Updated<T>> {
    checkOptions(options, "idempotencyKey", "verify", "ifVersion");
    return this.#write(
      { method: "PATCH", path: documentPath(table, key), body: encodeBody(update) },
      options,
      [{ table, key }],
    );
  }

  /** Delete a document. Its history stays. */
  async delete(table: string, key: string, options: ConditionalOptions = {}): Promise<Written> {
    checkOptions(options, "idempotencyKey", "verify", "ifVersion");
    return this.#write({ method: "DELETE", path: documentPath(table, key) }, options, [{ table, key }]);
  }

  /** Commit several operations in one block, with one request. */
  async write(operations: readonly Operation[], options: TransactionOptions = {}): Promise<Committed> {
    checkOptions(options, "idempotencyKey", "verify", "conditions", "readSeq");
    const body = encodeBody({ operations, conditions: options.conditions, read_seq: options.readSeq });
    if (options.readSeq !== undefined && !options.conditions?.length)
      throw invalid("readSeq without conditions checks no document: add conditions: [{ table, key }]");
    const request: WriteRequest = { method: "POST", path: "/transactions", body, expects: "committed" };
    request.isConditional = Boolean(options.conditions?.length);
    // The node refuses malformed operations.
    const written = Array.isArray(operations) ? operations.filter(Boolean) : [];
    const committed = await this.#write<Committed>(request, options, written);
    return { ...committed, revisions: listOf(committed.revisions).map((each) => resultOf(each)) };
  }

  /**
   * Run `work` in a serializable transaction, commit, and return its result. If it throws, it does not commit.
   *
   * It runs again after a conflict or a change of leader, so it should have no other side effects.
   * Await each step. A conflict with its own write outside the transaction throws OwnWriteConflict.
   * An `idempotencyKey` commits at most once. A later call runs `work` on the state before the first commit,
   * and returns its result if it repeats the committed writes. Otherwise it throws CommittedEarlier.
   */
  async transact<T>(
    work: (transaction: Transaction) => T | Promise<T>,
    options: WriteOptions = {},
  ): Promise<T> {
    checkOptions(options, "idempotencyKey", "verify");
    return transact(this.#channel, work, options, this.#verified(options));
  }

  /** What became of a transaction, as after OutcomeUnknown. */
  async outcome(tx: string, options: CallOptions = {}): Promise<Outcome> {
    if (!/^[0-9a-f]{32}$/.test(tx)) throw invalid("a transaction's id has 32 hexadecimal digits");
    return resultOf(await this.#channel.call({ path: `/transactions/${tx}`, expects: "outcome" }, options));
  }

  /** Run a PartiQL statement, with `parameters` for its question marks. At most 10,000 rows. */
  async query<T = Data>(
    statement: string,
    parameters: readonly unknown[] = [],
    options: QueryOptions = {},
  ): Promise<QueryResult<T>> {
    checkOptions(options, ...QUERY_OPTIONS);
    if (options.cosigned) return cosignedQuery(this.#channel, this.#prover(), statement, parameters, options);
    if (options.complete) return completeQuery(this.#channel, this.#prover(), statement, parameters, options);
    return query(this.#channel, statement, parameters, options);
  }

  /** As `query`, but streams any number of rows. Leaving the loop cancels the query. */
  rows<T = Data>(
    statement: string,
    parameters: readonly unknown[] = [],
    options: RowsOptions = {},
  ): AsyncGenerator<T> {
    checkOptions(options, ...QUERY_OPTIONS, "onErased");
    if (options.cosigned) return cosignedRows(this.#channel, this.#prover(), statement, parameters, options);
    if (!options.complete) return rows(this.#channel, statement, parameters, options);
    return completeRows(this.#channel, this.#prover(), statement, parameters, options, ({ erased }) => {
      if (options.onErased) options.onErased(erased);
      else if (erased)
        this.#channel.binding.warn(`the table has ${erased} erased documents, which no result has`);
    });
  }

  /** Every change once and in order, without an end. Contents are not proved. */
  changes(options: ChangesOptions = {}): AsyncGenerator<Change> {
    checkOptions(options, "tables", "fromSeq", "after");
    return changes(this.#channel, options);
  }

  async #write<T>(
    request: Request,
    options: PutOptions,
    written: readonly { table: string; key: string }[] = [],
  ): Promise<T> {
    const verified = this.#verified(options);
    const idempotencyKey = verified?.idempotencyKey ?? idempotencyKeyOf(options.idempotencyKey);
    const documents = written.map(({ table, key }) => `${this.name}/${table}/${key}`);
    const full: WriteRequest = {
      expects: "written",
      targets: written,
      isConditional: options.ifVersion !== undefined || options.ifAbsent === true,
      ...request,
      headers: precondition(options),
      idempotencyKey,
      documents,
      prepare: verified?.prepare,
    };
    const response = await this.#channel.write(full, options);
    if (!verified) return resultOf(response);
    const { revisions, ...block } = await verified.check(response, sentIn(full));
    return { ...block, ...(full.expects === "written" ? revisions[0] : { revisions }) } as T;
  }

  #verified(options: WriteOptions): VerifiedWrite | undefined {
    return options.verify ? new VerifiedWrite(this.#prover(), options) : undefined;
  }

  #prover(awaited?: Query): Prover {
    if (!this.#guard) throw invalid("proofs and receipts need a client with the option trust");
    return new Prover(this.#channel, this.#guard, awaited);
  }
}

function precondition({ ifVersion, ifAbsent }: PutOptions): Record<string, string> {
  if (ifVersion === undefined) return ifAbsent ? { "If-None-Match": "*" } : {};
  if (ifAbsent) throw invalid("ifVersion and ifAbsent cannot be combined");
  return { "If-Match": `"${checkCount(ifVersion, "ifVersion")}"` };
}
