/** Verifies the nodes of a range proof, each against the summary in its parent (docs/reference/formats.md). */

import { fromHex, sha256, toHex, utf8 } from "../format/bytes.js";
import { type IndexRange, integerHex } from "../format/index-keys.js";
import type { JsonObject } from "../format/json.js";
import { ensure } from "./errors.js";
import { entryOf, type ProvenIndex } from "./provable.js";
import { BUCKET_ENTRIES_MAX, Bucket, Inner, RangeRequest, type ShownDocument } from "./range-shape.js";
import { checkContent, leafHash } from "./records.js";
import { object, text } from "./shape.js";

const [TAG, ENTRY, BUCKET, INNER, ROOT] = ["05", "06", "07", "08", "09"] as const;

export type Nodes = Iterable<unknown> | AsyncIterable<unknown>;

export interface Total {
  count: number;
  units: bigint;
}

export interface ProvenRow {
  key: string;
  data: JsonObject;
  treeKey: string;
  amount: bigint;
}

/** A node that the proof must show. The top one has no summary, but the root. */
interface Awaited {
  path: string;
  summary?: string;
  range: IndexRange;
  total: Total;
}

interface ShownEntry {
  at: number;
  treeKey: string;
  hash: string;
  document?: ShownDocument;
}

/** Verifies one proof. */
export class RangeVerifier {
  /** One for each range that is proved to its end. */
  readonly totals: Total[] = [];
  readonly #request: RangeRequest;
  /** The next one is last. */
  #awaited: Awaited[];

  constructor(
    private readonly index: ProvenIndex,
    request: RangeRequest,
  ) {
    this.#request = RangeRequest(request, "request");
    ensure(request.limit !== 0, "malformed", "request.limit must be at least 1");
    ensure(
      request.rows || !request.ranges.length || index.signedSinceSeq === undefined,
      "unapproved",
      "totals show no signatures of authors: prove the rows",
    );
    const tops = this.#request.ranges.map((range) => ({ path: "", range, total: { count: 0, units: 0n } }));
    this.#awaited = tops.reverse();
  }

  /** Yields each row once it is proved that none is missing before it. */
  async *rows(nodes: Nodes): AsyncGenerator<ProvenRow> {
    if (this.index.root === (await hashOf(ROOT)))
      this.totals.push(...this.#awaited.splice(0).map((each) => each.total));
    let left = this.#request.limit ?? Infinity;
    for await (const node of nodes) {
      const awaited = this.#awaited.pop();
      ensure(awaited, "invalid-proof", "the proof has more nodes than its ranges need");
      let rows: ProvenRow[] = [];
      if ("prefix" in object(node, "node")) await this.#inner(Inner(node, "node"), awaited);
      else rows = await this.#bucket(Bucket(node, "node"), awaited);
      if (this.#awaited.at(-1)?.total !== awaited.total) this.totals.push(awaited.total);
      left -= rows.length;
      if (left <= 0) this.#awaited = [];
      yield* this.#request.descending ? rows.reverse() : rows;
    }
    ensure(!this.#awaited.length, "incomplete", "the proof ends before its range does");
  }

  async #inner({ prefix, digits, counts, sums, hashes }: Inner, awaited: Awaited): Promise<void> {
    ensure(
      [counts, sums, hashes].every((each) => each.length === digits.length) && !counts.includes(0),
      "malformed",
      "an inner node needs a count, a sum and a hash for each digit",
    );
    const whole = { count: 0, units: 0n };
    const children = hashes.map((hash, at) => {
      const part = { count: counts[at] ?? 0, units: sums[at] ?? 0n };
      add(whole, part);
      return { part, path: prefix + digits[at], summary: summaryOf(part, toHex(hash)) };
    });
    const parts = children.map((each, at) => `0${digits[at]}${each.summary}`);
    await this.#match(
      awaited,
      whole,
      await hashOf(INNER, integerHex(prefix.length, 2), toHex(utf8(prefix)), ...parts),
    );
    ensure(
      prefix.startsWith(awaited.path) &&
        whole.count > BUCKET_ENTRIES_MAX &&
        Number.isSafeInteger(whole.count),
      "invalid-proof",
      "an inner node does not fit its place in the tree",
    );
    const { range, total } = awaited;
    for (const { part, path, summary } of this.#request.descending ? children : children.reverse()) {
      const isOpened = cutting(range, path).length > 0 || (this.#request.rows && contains(range, path));
      if (isOpened) this.#awaited.push({ path, summary, range, total });
      else if (contains(range, path)) add(total, part);
    }
  }

  async #bucket({ amounts, hashes, shown }: Bucket, awaited: Awaited): Promise<ProvenRow[]> {
    const count = amounts.length;
    ensure(
      count > 0 &&
        hashes.length + shown.length === count &&
        shown.every(({ at }, place) => at < (shown[place + 1]?.at ?? count)),
      "malformed",
      "a bucket must have each of its entries once, in order",
    );
    const entries = await Promise.all(shown.map((each) => this.#entry(each, amounts[each.at])));
    const all = hashes.map(toHex);
    for (const { at, hash } of entries) all.splice(at, 0, hash);
    const items = amounts.map((amount, at) => integerHex(amount, 32) + all[at]);
    await this.#match(awaited, { count, units: sumOf(amounts) }, await hashOf(BUCKET, ...items));

    const [first, end] = placesInRange(entries, count, awaited, this.#request.rows === true);
    add(awaited.total, { count: end - first, units: sumOf(amounts.slice(first, end)) });
    return Promise.all(
      entries.flatMap(({ at, treeKey, document }) =>
        document ? this.#row(document, treeKey, amounts[at] ?? 0n) : [],
      ),
    );
  }

  async #entry(shown: Bucket["shown"][number], stated: bigint | undefined): Promise<ShownEntry> {
    const { at } = shown;
    if ("key" in shown) return { at, treeKey: shown.key, hash: await hashOf(ENTRY, shown.tag, shown.key) };
    const { treeKey, amount } = entryOf(this.index, text(shown.leaf.key, "leaf.key"), shown.data);
    ensure(amount === stated, "mismatch", "a row has another amount than its entry in the index");
    const tag = await hashOf(
      TAG,
      shown.salt,
      toHex(await leafHash(shown.leaf)),
      integerHex(this.index.createdSeq, 8),
    );
    return { at, treeKey, hash: await hashOf(ENTRY, tag, treeKey), document: shown };
  }

  async #row(
    { leaf, place, salt, data }: ShownDocument,
    treeKey: string,
    amount: bigint,
  ): Promise<ProvenRow> {
    const proved = await this.index.admit(leaf, place);
    await checkContent(proved, salt, data);
    return { key: proved.key, data, treeKey, amount };
  }

  async #match({ summary }: Awaited, total: Total, hash: string): Promise<void> {
    const found = summaryOf(total, hash);
    ensure(
      summary ? found === summary : (await hashOf(ROOT, found)) === this.index.root,
      "invalid-proof",
      "a node does not match the hash, count and sum that the index's root commits to",
    );
  }
}

/** Where a range begins and ends in a bucket. Exactly the entries that prove it must be shown. */
function placesInRange(
  entries: ShownEntry[],
  count: number,
  { path, range }: Awaited,
  withRows: boolean,
): [number, number] {
  ensure(
    entries.every(
      ({ treeKey }, place) => treeKey.startsWith(path) && (entries[place - 1]?.treeKey ?? "") < treeKey,
    ),
    "invalid-proof",
    "the keys of a bucket do not fit their place in the tree",
  );
  const neighbours = new Set<number>();
  const placeOf = (bound: string) => {
    if (!cutting(range, path).includes(bound)) return bound <= path ? 0 : count;
    const place = entries.find((each) => each.treeKey >= bound)?.at ?? count;
    neighbours.add(place - 1).add(place);
    return place;
  };
  const first = placeOf(range.low);
  const end = Math.max(first, range.high ? placeOf(range.high) : count);
  for (let at = 0; at < count; at++) {
    const entry = entries.find((each) => each.at === at);
    const needed = withRows && first <= at && at < end ? "document" : neighbours.has(at) ? "key" : "hash";
    const given = entry?.document ? "document" : entry ? "key" : "hash";
    ensure(
      given === needed,
      "incomplete",
      `a bucket shows the ${given} of an entry instead of its ${needed}`,
    );
  }
  return [first, end];
}

/** The bounds that may have keys with this beginning on both sides. */
function cutting({ low, high }: IndexRange, path: string): string[] {
  return [low, high].filter((bound) => bound.length > path.length && bound.startsWith(path));
}

export function contains({ low, high }: IndexRange, key: string): boolean {
  return low <= key && (!high || key < high);
}

function add(total: Total, part: Total): void {
  total.count += part.count;
  total.units += part.units;
}

export function sumOf(amounts: bigint[]): bigint {
  return amounts.reduce((sum, each) => sum + each, 0n);
}

function summaryOf({ count, units }: Total, hash: string): string {
  return integerHex(count, 8) + integerHex(units, 32) + hash;
}

async function hashOf(...parts: string[]): Promise<string> {
  const hex = parts.join("");
  return toHex(await sha256(fromHex(hex, hex.length / 2)));
}
