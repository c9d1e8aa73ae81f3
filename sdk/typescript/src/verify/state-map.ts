/** Proofs of the state map: one whole bucket, which shows all keys in its range, and its path to the root. */

import {
  type Bytes,
  equal,
  fromHex,
  HASH_SIZE_BYTES,
  sha256,
  toBigInt,
  toHex,
  utf8,
} from "../format/bytes.js";
import { ensure } from "./errors.js";
import type { StateProof } from "./proof-shape.js";
import { ID_SIZE_BYTES } from "./shape.js";

const HASH_BITS = 256;
const EMPTY = new Uint8Array(HASH_SIZE_BYTES);

/** The newest revision of a key, possibly a delete. */
export interface StateRow {
  version: number;
  seq: number;
  leafHash: Bytes;
}

/** The hash by which the map sorts a key. */
export async function keyHash(ledgerId: string, tableId: string, key: string): Promise<bigint> {
  const table = utf8(tableId);
  const length = new Uint8Array(4);
  new DataView(length.buffer).setUint32(0, table.length);
  return toBigInt(await sha256([4], fromHex(ledgerId, ID_SIZE_BYTES), length, table, utf8(key)));
}

/** The row of a key in the map with this root; null if the key never existed. */
export async function provedRow(proof: StateProof, key: bigint, root: string): Promise<StateRow | null> {
  const { bucket_depth: depth, rows } = proof;
  ensure(
    depth <= HASH_BITS && depth % 2 === 0,
    "malformed",
    `state map: the depth must be even, and at most ${HASH_BITS}`,
  );
  const siblings = allSiblings(proof);
  ensure(
    depth === 0 || siblings.slice(0, 3).some((each) => each !== EMPTY),
    "invalid-proof",
    "state map: the node above the bucket has too few rows to be divided",
  );
  const shift = BigInt(HASH_BITS - depth);
  const found = findRow(rows, key, shift);
  let node = rows.length ? await sha256([2, depth / 2], ...rows) : EMPTY;
  for (let path = key >> shift; siblings.length; path >>= 2n) {
    const children = siblings.splice(0, 3);
    children.splice(Number(path & 3n), 0, node);
    node = await sha256([3], ...children);
  }
  ensure(toHex(node) === root, "invalid-proof", "the state map does not lead to the root in the seal");
  return found;
}

function findRow(rows: readonly Bytes[], key: bigint, shift: bigint): StateRow | null {
  let found: StateRow | null = null;
  let before = -1n;
  for (const row of rows) {
    const field = (start: number, end: number) => toBigInt(row.subarray(start, end));
    const hash = field(0, 32);
    ensure(hash > before, "malformed", "state map: rows are not in order");
    ensure(hash >> shift === key >> shift, "invalid-proof", "state map: a row is of another bucket");
    if (hash === key)
      found = { version: Number(field(32, 40)), seq: Number(field(40, 48)), leafHash: row.subarray(48) };
    before = hash;
  }
  return found;
}

/** Three siblings for each level, from the bucket up. Empty ones must be omitted, so that a proof has one form. */
function allSiblings({ bucket_depth: depth, siblings, empty }: StateProof): Bytes[] {
  const length = (3 * depth) / 2;
  const marks = Array.from(empty ?? [], (byte) => byte.toString(2).padStart(8, "0")).join("");
  ensure(
    !empty || (empty.length === Math.ceil(length / 8) && marks.includes("1") && !marks.includes("1", length)),
    "malformed",
    `state map: empty must be ${length} bits, not all of them 0`,
  );
  const shown = [...siblings];
  const all = Array.from({ length }, (_, index) => {
    if (marks[index] === "1") return EMPTY;
    const sibling = shown.shift();
    ensure(sibling && !equal(sibling, EMPTY), "malformed", "state map: a sibling is missing");
    return sibling;
  });
  ensure(shown.length === 0, "malformed", "state map: there are too many siblings");
  return all;
}
