/** What a transaction has read, and whether a write has changed it. */

import { ConditionFailed } from "./errors.js";
import type { KeyRange } from "./options.js";

/** A document, or without `key` any document of the table. */
export interface Target {
  readonly table: string;
  readonly key?: string | undefined;
}

export interface Write {
  readonly targets: readonly Target[];
  /** Its block; undefined if the outcome is unknown. */
  readonly seq?: number | undefined;
}

/** The members with which the results of writes say what they have written. */
export interface Acknowledged extends Partial<Target> {
  seq?: number;
  read_seq?: number;
  created_seq?: number;
  revisions?: Target[];
  rows?: ({ documentId?: string } | null)[];
}

/** A result names the documents more exactly than the request's `targets`. */
export function acknowledgedWrite(targets: readonly Target[], result: Acknowledged): Write {
  const { seq = result.read_seq, revisions, rows } = result;
  if (revisions) return { seq, targets: revisions };
  const keys = new Set(rows ? rows.map((row) => row?.documentId) : [result.key]);
  return { seq, targets: targets.flatMap(({ table }) => [...keys].map((key) => ({ table, key }))) };
}

/** "created": the transaction had found the document missing. "possible": the client cannot tell. */
type Overlap = "changed" | "created" | "possible";

interface Range extends KeyRange {
  last?: string | undefined;
}

interface TableReads {
  /** Whether each document existed. */
  readonly keys: Map<string, boolean>;
  readonly ranges: Range[];
  hasStatement: boolean;
}

/** The first changed read that the node has found. */
interface Reported {
  /** The transaction's snapshot, which may have advanced since it began. */
  readSeq?: number;
  /** A document, as Python quotes its key, and the block that has changed it last. */
  key?: string | undefined;
  seq?: number;
  /** The table of a range. */
  table?: string | undefined;
}

export class ReadSet {
  readonly #readSeq: number;
  /** By name in lower case, because statements may ignore the case. */
  readonly #tables = new Map<string, TableReads>();

  constructor(readSeq: number) {
    this.#readSeq = readSeq;
  }

  addKey(table: string, key: string, exists: boolean): void {
    this.#of(table).keys.set(key, exists);
  }

  addRange(table: string, range: Range): void {
    this.#of(table).ranges.push(range);
  }

  addStatement(targets: readonly Target[]): void {
    for (const { table } of targets) this.#of(table).hasStatement = true;
  }

  /** How a write has changed the reads, if at all. `failure` has ended the transaction. */
  overlap({ targets, seq }: Write, failure: unknown): Overlap | undefined {
    const reported = reportedIn(failure);
    if (seq !== undefined && seq <= (reported.readSeq ?? this.#readSeq)) return undefined;
    const found = new Set(targets.map((target) => this.#overlapOf(target, reported)));
    if (found.has("changed")) return "changed";
    if (found.has("created")) return "created";
    const isReported = seq !== undefined && seq === reported.seq;
    return isReported || found.has("possible") ? "possible" : undefined;
  }

  #overlapOf({ table, key }: Target, reported: Reported): Overlap | undefined {
    const name = String(table).toLowerCase();
    const reads = this.#tables.get(name);
    if (!reads) return undefined;
    if (typeof key !== "string") return "possible";
    if (reads.keys.has(key)) return reads.keys.get(key) ? "changed" : "created";
    if (reads.ranges.some((range) => isInRange(key, range))) return "changed";
    // The statement may have found the document missing, or have read another range of the table.
    return reads.hasStatement && (reported.key === key || reported.table === name) ? "possible" : undefined;
  }

  #of(table: string): TableReads {
    const name = table.toLowerCase();
    const reads = this.#tables.get(name) ?? { keys: new Map(), ranges: [], hasStatement: false };
    this.#tables.set(name, reads);
    return reads;
  }
}

function isInRange(key: string, { prefix = "", after = "", last }: Range): boolean {
  return key.startsWith(prefix) && key > after && (last === undefined || key <= last);
}

/** Only the text of a conflict has these facts. Replicas store that text, so it is stable. */
function reportedIn(failure: unknown): Reported {
  const detail = (failure instanceof ConditionFailed && failure.problem?.detail) || "";
  const document = /^document ['"](.*)['"] changed in block (\d+), after block (\d+)/.exec(detail);
  if (document) return { key: document[1], seq: Number(document[2]), readSeq: Number(document[3]) };
  const range = /'([\w-]+)' (?:changed after|cannot be compared with) block (\d+)/.exec(detail);
  return range ? { table: range[1]?.toLowerCase(), readSeq: Number(range[2]) } : {};
}
