/** The JSON structures of range proofs. Sums and amounts are integers of the smallest unit, as text. */

import type { IndexRange } from "../format/index-keys.js";
import { DocumentProof, Entry, Place, path } from "./proof-shape.js";
import {
  count,
  flag,
  hash,
  list,
  matching,
  nullable,
  object,
  optional,
  type Shape,
  struct,
} from "./shape.js";

export const BUCKET_ENTRIES_MAX = 32;
export const KEY_DIGITS_MAX = 512;
/** One byte more than the longest key decides every comparison. */
export const BOUND_DIGITS_MAX = KEY_DIGITS_MAX + 2;
const CHILDREN_MAX = 16;
const RANGES_MAX = 1_000;

function hex(digitsMax: number, form = /^(?:[0-9a-f]{2})*$/): Shape<string> {
  return matching(
    (found) => found.length <= digitsMax && form.test(found),
    `hex of at most ${digitsMax} digits`,
  );
}

const unitsText = matching((found) => /^(?:0|-?[1-9]\d{0,59})$/.test(found), "an integer as text");
const units: Shape<bigint> = (value, where) => BigInt(unitsText(value, where));

const bounds = struct({ low: optional(hex(BOUND_DIGITS_MAX)), high: optional(hex(BOUND_DIGITS_MAX)) });
const range: Shape<IndexRange> = (value, where) => {
  const { low = "", high = "" } = bounds(value, where);
  return { low, high };
};

/** What to prove of an index: the body of the request. */
export interface RangeRequest {
  ranges: IndexRange[];
  rows?: boolean | undefined;
  descending?: boolean | undefined;
  /** The proof ends after the bucket in which this many rows are reached. */
  limit?: number | null | undefined;
  /** Rows from before this block come with a proof of their block, and so need no signatures. */
  signed_since_seq?: number | undefined;
}

export const RangeRequest: Shape<RangeRequest> = struct({
  ranges: list(range, RANGES_MAX),
  rows: optional(flag),
  descending: optional(flag),
  limit: optional(nullable(count)),
  signed_since_seq: optional(count),
});

export type Head = ReturnType<typeof Head>;
export const Head = struct({ root: DocumentProof, table: Entry });

export type Inner = ReturnType<typeof Inner>;
export const Inner = struct({
  prefix: hex(KEY_DIGITS_MAX - 1, /^[0-9a-f]*$/),
  digits: hex(CHILDREN_MAX, /^(?=..)0?1?2?3?4?5?6?7?8?9?a?b?c?d?e?f?$/),
  counts: list(count, CHILDREN_MAX),
  sums: list(units, CHILDREN_MAX),
  hashes: path,
});

export type ShownDocument = ReturnType<typeof ShownDocument>;
const ShownDocument = struct({ at: count, leaf: object, salt: hash, data: object, place: optional(Place) });
const ShownKey = struct({ at: count, key: hex(KEY_DIGITS_MAX), tag: hash });

export type Bucket = ReturnType<typeof Bucket>;
export const Bucket = struct({
  amounts: list(units, BUCKET_ENTRIES_MAX),
  hashes: path,
  shown: list(
    (value, where) => ("key" in object(value, where) ? ShownKey : ShownDocument)(value, where),
    BUCKET_ENTRIES_MAX,
  ),
});
