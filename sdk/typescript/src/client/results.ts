/** The results of the client's methods. Times are strings in UTC with six decimals. */

import type { Decimal } from "./decimal.js";

export type Value = null | boolean | number | string | Decimal | Value[] | Data;

export interface Data {
  [field: string]: Value;
}

export interface LedgerInfo {
  name: string;
  id: string;
  /** The number of blocks. */
  size: number;
  createdAt: string;
  deletionProtection: boolean;
  quotaSizeBytes: number;
  verifierKey: string;
}

export interface TableInfo {
  name: string;
  id: string;
  state: "active" | "dropped";
  createdSeq: number;
  /** Fields and checks, as in CREATE TABLE. */
  definitions?: string[];
  writeOnceSeq?: number;
}

export interface Document<T = Data> {
  key: string;
  data: T;
  version: number;
  /** The block that wrote it. */
  seq: number;
  at: string;
  /** A scan leaves out `tx` and `signers`. */
  tx?: string;
  signers?: readonly string[];
  /** The block as of which it was read. */
  readSeq: number;
  /** Whether the client has checked its proof. */
  verified: boolean;
}

export interface TransactionDocument<T = Data> {
  key: string;
  data: T;
  /** Missing if the transaction has written the document. */
  version?: number;
}

export interface Revision<T = Data> extends Omit<Document<T>, "key" | "data"> {
  op: "put" | "delete";
  /** Missing for a delete, and after erasure by the block `erased`. */
  data?: T;
  erased?: number;
  principal?: string;
  context?: Data;
}

export interface Written {
  table: string;
  key: string;
  version: number;
  seq: number;
  tx: string;
  at: string;
  /** With the option `verify`: JSON text for `verifyReceipt` and `stele verify`. It sends no request. */
  receipt?: () => string;
}

export interface Updated<T = Data> extends Written {
  /** The new document; missing only if the request is repeated after an erasure. */
  data?: T;
}

export interface Committed {
  tx: string;
  seq: number;
  at: string;
  /** One for each operation. Those of updates have `data`. */
  revisions: Pick<Updated, "table" | "key" | "version" | "data" | "receipt">[];
}

export interface Outcome {
  tx: string;
  status: "committed" | "refused" | "waiting" | "unknown";
  seq?: number;
}

export interface QueryResult<T = Data> {
  rows: T[];
  warnings: string[];
  readSeq: number;
  /** Whether it is proved that these are all rows, as the option `complete` asks. */
  complete: boolean;
  /** The erased documents of a query's tables, which no result has. It is proved if `complete` is. */
  erased?: number;
  /** With the option `cosigned`: the replicas that signed the answer, of the policy's `replicas`. */
  cosignedBy?: readonly string[];
  replicas?: number;
  /** With the option `cosigned`: JSON text for `verifyReceipt` and `stele verify`. */
  receipt?: string;
}

/** The changes of one block. */
export interface Change {
  /** Pass it as `after` to resume. */
  position: string;
  seq: number;
  kind: string;
  at: string;
  tx: string;
  /** The hash of the previous block. */
  prev: string;
  revisions: ChangedRevision[];
  /** The inclusive ranges of versions that this block has erased. */
  erasure?: { table: string; tableId: string; key: string; versions: [number, number][] };
  /** More changes of the same transaction follow. */
  continues?: true;
  principal?: string;
  context?: Data;
}

/** Its `data` is as stored: declared decimals are strings. */
export interface ChangedRevision extends Pick<Revision, "version" | "op" | "data" | "erased"> {
  table: string;
  tableId: string;
  key: string;
}
