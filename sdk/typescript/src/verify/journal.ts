/** A journal as of a verified checkpoint: proves headers, rows of the state map, and times. */

import type { Checkpoint } from "./checkpoint.js";
import { ensure, expect } from "./errors.js";
import { checkInclusion } from "./merkle.js";
import type { ShownHeader, StateProof } from "./proof-shape.js";
import { Header, leafHash } from "./records.js";
import { count, readProved } from "./shape.js";
import { keyHash, provedRow, type StateRow } from "./state-map.js";

/** After block `seq`, or after all blocks committed by `at`, a time such as 2026-11-23T13:35:31.123456Z. */
export type Moment = { seq: number } | { at: string };

export class Journal {
  #seal: Header | undefined;

  private constructor(
    readonly checkpoint: Checkpoint,
    readonly ledgerId: string,
  ) {}

  static async open(checkpoint: Checkpoint, ledgerId: string, shownSeal?: ShownHeader): Promise<Journal> {
    const journal = new Journal(checkpoint, ledgerId);
    if (!shownSeal) return journal;
    const seal = await journal.header(shownSeal, "seal");
    // A seal covers the blocks before it. If it were not the last block, newer ones could be hidden.
    expect("block of the seal", checkpoint.size - 1, seal.seq);
    ensure(
      seal.state_root && seal.corrections?.length !== 0,
      "malformed",
      "the seal lacks its state root or corrections",
    );
    let before = { seq: 0, at: "" };
    for (const [seq, at] of seal.corrections ?? []) {
      ensure(
        before.seq < seq && seq < seal.seq && before.at < at,
        "malformed",
        "corrections must ascend, and precede the seal",
      );
      before = { seq, at };
    }
    journal.#seal = seal;
    return journal;
  }

  /** Proves that a header is in the journal, and of this kind, if one is given. */
  async header(shown: ShownHeader, kind?: "tx" | "seal" | "erasure"): Promise<Header> {
    const seq = count(shown.header.seq, "header.seq");
    await checkInclusion(`block ${seq}`, await leafHash(shown.header), seq, shown.path, this.checkpoint);
    const header = readProved(Header, shown.header, "header");
    expect("ledger id", this.ledgerId, header.ledger);
    if (kind) {
      expect(`kind of block ${seq}`, kind, header.kind);
      const foreign = [
        "codec",
        "hash_profile",
        "name",
        ...(kind === "seal" ? [] : ["state_root", "corrections"]),
      ];
      ensure(
        !foreign.some((name) => name in header),
        "malformed",
        `block ${seq} has members of another kind of block`,
      );
    }
    return header;
  }

  async stateRow(tableId: string, key: string, proof: StateProof | undefined): Promise<StateRow | null> {
    ensure(
      proof && this.#seal?.state_root,
      "incomplete",
      "the proof lacks the state map, or the seal that commits to it",
    );
    return provedRow(proof, await keyHash(this.ledgerId, tableId, key), this.#seal.state_root);
  }

  /** Whether a block is at or before a moment. A correction of the ledger's time moves earlier blocks back. */
  isBy(moment: Moment, { seq, at }: { seq: number; at: string | null }): boolean {
    if ("seq" in moment) return seq <= moment.seq;
    ensure(
      at && this.#seal,
      "incomplete",
      `a proof as of a time needs the seal, and the header of block ${seq}`,
    );
    return (
      at <= moment.at ||
      (this.#seal.corrections ?? []).some(([corrected, then]) => seq < corrected && then <= moment.at)
    );
  }
}
