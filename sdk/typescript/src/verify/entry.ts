/** Verifies what a proof states about the revisions of one key. */

import { equal } from "../format/bytes.js";
import type { JsonObject } from "../format/json.js";
import { ensure, expect } from "./errors.js";
import type { Journal, Moment } from "./journal.js";
import { checkInclusion } from "./merkle.js";
import type { Entry, Place, ShownErasure, ShownRevision } from "./proof-shape.js";
import { checkContent, type Header, Leaf, leafHash, provedInformation } from "./records.js";
import { readProved } from "./shape.js";
import { checkErasureSignatures, signersOfLeaf } from "./signatures.js";
import type { StateRow } from "./state-map.js";

export interface ProvenRevision {
  version: number;
  seq: number;
  op: "put" | "delete";
  prevSeq: number | null;
  /** Null, like `at`, if only the state map names the revision. */
  tx: string | null;
  at: string | null;
  /** Null for a delete, and if the revision is not opened. */
  data: JsonObject | null;
  /** False if the content is erased or withheld. */
  opened: boolean;
  /** The block that is proved to have erased the content. */
  erasedBy: number | null;
  /** The verifier keys that signed the revision. */
  signers: readonly string[];
}

/** The revision after those in question. Without `prevSeq`, only its version is known. */
export interface Later {
  version: number;
  prevSeq?: number | null;
}

export function checkOnly(entry: Entry, ...allowed: (keyof Entry)[]): void {
  const other = Object.keys(entry).find((name) => !allowed.some((each) => each === name));
  ensure(!other, "malformed", `the member ${other} does not belong to this claim`);
}

/** Verifies one claim with an entry. A result of null proves that there is no such revision. */
export class EntryVerifier {
  /** The last erasure shown. A history shows each only with the first of its revisions. */
  #erasure: { seq: number; versions: [number, number][] } | undefined;

  constructor(
    private readonly journal: Journal,
    private readonly entry: Entry,
    private readonly tableId: string,
    private readonly key: string,
  ) {}

  /** The newest revision at a moment, or as of the checkpoint. A later time means the checkpoint. */
  async newest(moment?: Moment): Promise<ProvenRevision | null> {
    const { journal, entry } = this;
    if (moment && "seq" in moment) {
      ensure(
        moment.seq < journal.checkpoint.size,
        "invalid-proof",
        `the checkpoint does not cover block ${moment.seq}`,
      );
    }
    if (!moment || !entry.successor) {
      checkOnly(entry, "revision", "state");
      return this.#notAfter(moment, await this.#inStateMap());
    }
    checkOnly(entry, "revision", "successor");
    const later = await this.#successor(entry.successor, moment);
    const found = entry.revision ? await this.#revision(entry.revision) : null;
    if (found) checkFollows(later, found);
    else ensure(later.version === 0, "invalid-proof", `version ${later.version} has one before it`);
    return this.#notAfter(moment, found);
  }

  async version(version: number, moment?: Moment): Promise<ProvenRevision | null> {
    const { entry } = this;
    if (entry.revision) {
      checkOnly(entry, "revision");
      const found = await this.#revision(entry.revision);
      expect("version", version, found.version);
      return this.#notAfter(moment, found);
    }
    if (entry.successor && moment) {
      checkOnly(entry, "successor");
      const later = await this.#successor(entry.successor, moment);
      ensure(
        later.version <= version,
        "invalid-proof",
        `version ${later.version} does not show version ${version} missing`,
      );
    } else {
      checkOnly(entry, "state");
      const row = await this.journal.stateRow(this.tableId, this.key, entry.state);
      ensure(!row || row.version < version, "invalid-proof", `version ${version} exists, and is not shown`);
    }
    return null;
  }

  /** Revisions without gaps, newest first: from the newest one on, or those just before `later`. */
  async history(later?: Later): Promise<ProvenRevision[]> {
    if (later) {
      checkOnly(this.entry, "older");
      return this.#older(later);
    }
    checkOnly(this.entry, "revision", "state", "older");
    const newest = await this.#inStateMap();
    return newest ? [newest, ...(await this.#older(newest))] : [];
  }

  async #older(later: Later): Promise<ProvenRevision[]> {
    const found: ProvenRevision[] = [];
    for (const shown of this.entry.older ?? []) {
      const revision = await this.#revision(shown);
      checkFollows(found.at(-1) ?? later, revision);
      found.push(revision);
    }
    return found;
  }

  #notAfter(moment: Moment | undefined, found: ProvenRevision | null): ProvenRevision | null {
    ensure(
      !moment || !found || this.journal.isBy(moment, found),
      "invalid-proof",
      "the revision was written after the moment in question",
    );
    return found;
  }

  async #successor(shown: { leaf: JsonObject; place: Place }, moment: Moment): Promise<Later> {
    const { leaf, seq, at } = await this.#leaf(shown.leaf, shown.place);
    ensure(
      !this.journal.isBy(moment, { seq, at }),
      "invalid-proof",
      "the successor was written by the moment in question",
    );
    return { version: leaf.version, prevSeq: leaf.prev_seq };
  }

  async #inStateMap(): Promise<ProvenRevision | null> {
    const row = await this.journal.stateRow(this.tableId, this.key, this.entry.state);
    if (!row) {
      checkOnly(this.entry, "state");
      return null;
    }
    ensure(this.entry.revision, "incomplete", `version ${row.version} exists, and is not shown`);
    return this.#revision(this.entry.revision, row);
  }

  async #revision(shown: ShownRevision, row?: StateRow): Promise<ProvenRevision> {
    const { leaf, seq, tx, at } = await this.#leaf(shown.leaf, shown.place, row);
    const opened = shown.salt !== undefined;
    await checkContent(leaf, shown.salt, shown.data);
    ensure(!opened || !shown.erasure, "malformed", "content is shown together with its erasure");
    return {
      version: leaf.version,
      seq,
      op: leaf.op,
      prevSeq: leaf.prev_seq,
      tx,
      at,
      data: shown.data ?? null,
      opened,
      erasedBy: opened ? null : await this.#erasedBy(leaf.version, seq, shown.erasure),
      signers: await signersOfLeaf(this.journal.ledgerId, leaf, at),
    };
  }

  /** Proves a leaf by its row in the state map, its inclusion path, or both. */
  async #leaf(shown: JsonObject, place: Place | undefined, row?: StateRow) {
    const hash = await leafHash(shown);
    ensure(
      !row || (equal(hash, row.leafHash) && shown.version === row.version),
      "mismatch",
      "the revision is not the one that the state map names",
    );
    let header: Header | undefined;
    if (place) {
      header = await this.journal.header(place, "tx");
      if (row) expect("block of the newest revision", row.seq, header.seq);
      // The path within the block may be omitted if the state map names both leaf and block.
      if (!row || place.index !== undefined || place.leaf_path) {
        ensure(
          place.index !== undefined && place.leaf_path,
          "incomplete",
          "the revision lacks its path within the block",
        );
        await checkInclusion("revision", hash, place.index, place.leaf_path, {
          size: header.revision_count,
          root: header.revision_root,
        });
      }
    }
    const seq = (header ?? row)?.seq;
    ensure(seq !== undefined, "incomplete", "the revision lacks its inclusion path");
    const leaf = readProved(Leaf, shown, "leaf");
    expect("table of the leaf", this.tableId, leaf.table);
    expect("key of the leaf", this.key, leaf.key);
    ensure(
      (leaf.prev_seq === null) === (leaf.version === 0) && (leaf.prev_seq ?? 0) <= seq,
      "broken-chain",
      `version ${leaf.version} of block ${seq} cannot have prev_seq ${leaf.prev_seq}`,
    );
    return { leaf, seq, tx: header?.tx ?? null, at: header?.at ?? null };
  }

  async #erasedBy(version: number, seq: number, shown: ShownErasure | undefined): Promise<number | null> {
    if (shown) {
      const header = await this.journal.header(shown, "erasure");
      const info = await provedInformation(header, shown.info);
      await checkErasureSignatures(this.journal.ledgerId, info, header.at);
      ensure(
        info.erasure?.table === this.tableId && info.erasure.key === this.key,
        "mismatch",
        "the erasure does not name this document",
      );
      this.#erasure = { seq: header.seq, versions: info.erasure.versions };
    }
    if (!this.#erasure?.versions.some(([first, last]) => first <= version && version <= last)) {
      ensure(!shown, "mismatch", `the erasure does not name version ${version}`);
      return null;
    }
    ensure(this.#erasure.seq > seq, "broken-chain", `the erasure precedes version ${version}`);
    return this.#erasure.seq;
  }
}

function checkFollows(later: Later, before: ProvenRevision): void {
  expect(`version before ${later.version}`, later.version - 1, before.version, "broken-chain");
  if (later.prevSeq !== undefined)
    expect(`block of version ${before.version}`, later.prevSeq, before.seq, "broken-chain");
}
