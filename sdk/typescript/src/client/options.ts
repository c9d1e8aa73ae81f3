/** The arguments of the client's methods. */

import type { RequiredSigners, TrustPolicy } from "../verify/index.js";
import type { DecimalLike } from "./decimal.js";
import type { Memory } from "./memory.js";

export interface ClientOptions {
  /** A function is called before each request, so it should cache its token. */
  token?: string | (() => string | Promise<string>) | undefined;
  /** With a policy, `get`, `history` and `receipt` return only what is proved. */
  trust?: TrustPolicy | undefined;
  /** Proved revisions must also have these signatures. */
  signers?: readonly RequiredSigners[] | undefined;
  /** Keeps the newest checkpoints across restarts. */
  memory?: Memory | undefined;
  /** For each request with its retries; 45 seconds by default. */
  timeoutMs?: number | undefined;
  /** Gets the warnings of queries and receipts; `console.warn` by default. */
  onWarning?: ((warning: string) => void) | undefined;
  /** Send writes together that arrive while another one is in flight; true by default. */
  batchWrites?: boolean | undefined;
  /** Replaces the global `fetch`, as for client certificates or tracing. A request may carry several writes. */
  fetch?: ((url: string, init: RequestInit) => Promise<Response>) | undefined;
}

export interface CallOptions {
  signal?: AbortSignal | undefined;
  timeoutMs?: number | undefined;
}

export interface LedgerOptions extends CallOptions {
  deletionProtection?: boolean | undefined;
  quotaSizeBytes?: number | undefined;
}

export interface TableOptions extends CallOptions {
  /** As in CREATE TABLE: "balance DECIMAL(38, 2) CHECK (balance >= 0)". */
  fields?: readonly string[] | undefined;
  closed?: boolean | undefined;
  writeOnce?: boolean | undefined;
}

export interface ReadOptions extends CallOptions {
  asOfSeq?: number | undefined;
  asOf?: Date | string | undefined;
  /** A "snapshot" needs no leader, and may be stale. */
  consistency?: "strong" | "snapshot" | undefined;
  minSeq?: number | undefined;
}

export interface GetOptions extends ReadOptions {
  version?: number | undefined;
  /** By default, whether the client has a trust policy. */
  verify?: boolean | undefined;
}

export interface HistoryOptions extends CallOptions, Pick<GetOptions, "verify">, Pick<KeyRange, "limit"> {}

export interface ReceiptOptions extends CallOptions, Pick<GetOptions, "version" | "asOf" | "asOfSeq"> {
  /** Show all revisions, at most 1,000. */
  history?: boolean | undefined;
}

export interface KeyRange {
  prefix?: string | undefined;
  /** Exclusive. */
  after?: string | undefined;
  limit?: number | undefined;
}

export interface WriteOptions extends CallOptions {
  /** A repeated call with the same key writes once. Random by default. */
  idempotencyKey?: string | undefined;
  /**
   * Return only when it is proved that the journal has what was sent. Needs a trust policy. The context and a
   * condition on the version or absence of a written document are proved too, but not other conditions, the
   * reads of `transact`, or the other documents in the block of a `transact` that deletes.
   */
  verify?: boolean | undefined;
}

export interface ConditionalOptions extends WriteOptions {
  ifVersion?: number | undefined;
}

export interface PutOptions extends ConditionalOptions {
  ifAbsent?: boolean | undefined;
}

export interface TransactionOptions extends WriteOptions {
  conditions?: readonly Condition[] | undefined;
  /** The smallest `readSeq` of the reads that the conditions name. */
  readSeq?: number | undefined;
}

export interface QueryOptions extends ReadOptions, Omit<WriteOptions, "verify"> {
  /** A missing field is an error instead of MISSING. */
  strict?: boolean | undefined;
  /** Prove with a provable index that no row is missing, or throw NotProvable. Needs a trust policy. */
  complete?: boolean | undefined;
  /** Have the policy's quorum of replicas run the statement and sign the answer. Needs no index. */
  cosigned?: boolean | undefined;
  /** The node's time for the statement, instead of 30 s. Only a query can have more; 0 asks for the most. */
  queryTimeoutMs?: number | undefined;
}

export interface RowsOptions extends QueryOptions {
  /** Gets what `query` returns as `erased`, before the rows end. */
  onErased?: ((erased: number) => void) | undefined;
}

export interface ChangesOptions extends CallOptions {
  tables?: readonly string[] | undefined;
  /** The first block; by default, the next one after the stream has connected. */
  fromSeq?: number | undefined;
  /** Resume after the change with this `position`. Overrides `fromSeq`. */
  after?: string | undefined;
}

/** Fields are named by path: `balance`, `address.city`, or `"a.b"` for a name with a dot. */
export interface Update {
  add?: Readonly<Record<string, DecimalLike>>;
  set?: object;
  remove?: readonly string[];
}

export type Operation =
  | { op: "put"; table: string; key: string; data: object }
  | { op: "delete"; table: string; key: string }
  | ({ op: "update"; table: string; key: string } & Update);

/** A document has `version` (null: it is absent), or a key, prefix or table is unchanged since `readSeq`. */
export type Condition =
  { table: string; key: string; version?: number | null } | { table: string; prefix?: string };
