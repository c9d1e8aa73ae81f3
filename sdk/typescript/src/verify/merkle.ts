/** Merkle trees (RFC 9162, section 2.1). Roots are in hex. Sizes exceed 32 bits, so nothing is shifted. */

import { type Bytes, fromHex, sha256, toHex } from "../format/bytes.js";
import { ensure } from "./errors.js";

export interface Tree {
  readonly size: number;
  readonly root: string;
}

const inner = (left: Bytes, right: Bytes) => sha256([1], left, right);
const half = (number: number) => Math.floor(number / 2);

/** Each hash on the way from a node to the root, and whether it is on the left. `last` ends the node's level. */
function* siblings(
  what: string,
  node: number,
  last: number,
  path: readonly Bytes[],
): Generator<[Bytes, boolean]> {
  for (const sibling of path) {
    ensure(last > 0, "invalid-proof", `${what}: the Merkle path is too long`);
    // On the right edge, a node without a sibling moves up unchanged.
    while (node === last && node % 2 === 0) [node, last] = [half(node), half(last)];
    yield [sibling, node % 2 === 1];
    [node, last] = [half(node), half(last)];
  }
  ensure(last === 0, "invalid-proof", `${what}: the Merkle path is too short`);
}

export async function checkInclusion(
  what: string,
  leaf: Bytes,
  index: number,
  path: readonly Bytes[],
  tree: Tree,
): Promise<void> {
  ensure(index < tree.size, "invalid-proof", `${what}: a tree of ${tree.size} has no leaf ${index}`);
  let hash = leaf;
  for (const [sibling, isLeft] of siblings(what, index, tree.size - 1, path)) {
    hash = await (isLeft ? inner(sibling, hash) : inner(hash, sibling));
  }
  ensure(toHex(hash) === tree.root, "invalid-proof", `${what}: the Merkle path does not lead to the root`);
}

/** Checks that `newer` begins with `older`, which is not empty. */
export async function checkConsistency(older: Tree, newer: Tree, path: readonly Bytes[]): Promise<void> {
  const failure = `the journal of ${newer.size} blocks does not continue the one of ${older.size}`;
  ensure(0 < older.size && older.size <= newer.size, "invalid-proof", failure);
  if (older.size === newer.size) {
    ensure(path.length === 0 && older.root === newer.root, "invalid-proof", failure);
    return;
  }
  let [node, last] = [older.size - 1, newer.size - 1];
  while (node % 2) [node, last] = [half(node), half(last)];
  // A complete old tree is a node of the new one. The path then begins with its root, which is not sent.
  const [first, ...rest] = node === 0 ? [fromHex(older.root), ...path] : path;
  ensure(first, "invalid-proof", failure);
  let [oldRoot, newRoot] = [first, first];
  for (const [sibling, isLeft] of siblings("consistency", node, last, rest)) {
    if (isLeft) oldRoot = await inner(sibling, oldRoot);
    newRoot = await (isLeft ? inner(sibling, newRoot) : inner(newRoot, sibling));
  }
  ensure(toHex(oldRoot) === older.root && toHex(newRoot) === newer.root, "invalid-proof", failure);
}

/** Computes the root of a growing tree, keeping one hash for each level. */
export class TreeBuilder {
  size = 0;
  readonly #levels: (Bytes | undefined)[] = [];

  async append(leaf: Bytes): Promise<void> {
    let [hash, level] = [leaf, 0];
    for (let left = this.#levels[0]; left; left = this.#levels[level]) {
      hash = await inner(left, hash);
      this.#levels[level++] = undefined;
    }
    this.#levels[level] = hash;
    this.size += 1;
  }

  async root(): Promise<string> {
    let hash: Bytes | undefined;
    for (const left of this.#levels) if (left) hash = hash ? await inner(left, hash) : left;
    return toHex(hash ?? (await sha256()));
  }
}
