/** The JSON structures of proofs. Headers, leaves and information stay opaque until their hashes are proved. */

import { type Bytes, HASH_SIZE_BYTES, split } from "../format/bytes.js";
import { decoded } from "./errors.js";
import { base64, count, hash, list, object, optional, type Shape, struct, text } from "./shape.js";

export const PATH_LENGTH_MAX = 64;
export const HISTORY_REVISIONS_MAX = 10_000;
const ROW_SIZE_BYTES = 80;
const BUCKET_ROWS_MAX = 12;
const STATE_SIBLINGS_MAX = 384;

/** Values of one size, concatenated in base64. */
function packed(sizeBytes: number, lengthMax: number): Shape<Bytes[]> {
  const bytes = base64(sizeBytes * lengthMax);
  return (value, where) => decoded(where, () => split(bytes(value, where), sizeBytes));
}

export const path = packed(HASH_SIZE_BYTES, PATH_LENGTH_MAX);

export type StateProof = ReturnType<typeof StateProof>;
const StateProof = struct({
  bucket_depth: count,
  rows: packed(ROW_SIZE_BYTES, BUCKET_ROWS_MAX),
  siblings: packed(HASH_SIZE_BYTES, STATE_SIBLINGS_MAX),
  empty: optional(base64(STATE_SIBLINGS_MAX / 8)),
});

export type ShownHeader = ReturnType<typeof ShownHeader>;
const ShownHeader = struct({ header: object, path });

export type Place = ReturnType<typeof Place>;
export const Place = struct({ header: object, path, index: optional(count), leaf_path: optional(path) });

export type ShownErasure = ReturnType<typeof ShownErasure>;
const ShownErasure = struct({ header: object, info: object, path });

const content = { leaf: object, salt: optional(hash), data: optional(object) };

export type ShownRevision = ReturnType<typeof ShownRevision>;
const ShownRevision = struct({ ...content, place: optional(Place), erasure: optional(ShownErasure) });

/** Revisions of one key. `state` proves that `revision` is the newest, `successor` that the next came later. */
export type Entry = ReturnType<typeof Entry>;
export const Entry = struct({
  revision: optional(ShownRevision),
  successor: optional(struct({ leaf: object, place: Place })),
  state: optional(StateProof),
  older: optional(list(ShownRevision, HISTORY_REVISIONS_MAX)),
});

export const DocumentProof = struct({
  checkpoint: text,
  document: Entry,
  table: Entry,
  seal: optional(ShownHeader),
});

export const BlockProof = struct({ checkpoint: text, path });

export type ShownBlock = ReturnType<typeof ShownBlock>;
export const ShownBlock = struct({
  header: object,
  info: object,
  revisions: list(struct({ ...content, erased: optional(count) })),
});
