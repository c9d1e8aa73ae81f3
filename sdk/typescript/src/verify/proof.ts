/** Verifies a server's statements about one ledger, under a trust policy. */

import type { JsonObject } from "../format/json.js";
import { checkApproved, checkDemands, demandsOn, type RequiredSigners } from "./approvals.js";
import { type Block, provedContents } from "./block.js";
import { provedTable, type Table } from "./catalogue.js";
import { type Checkpoint, verifyCheckpoint } from "./checkpoint.js";
import { checkOnly, EntryVerifier, type Later, type ProvenRevision } from "./entry.js";
import { Journal, type Moment } from "./journal.js";
import { ledgerOf } from "./origin.js";
import { asPolicy, checkPolicy, type TrustPolicy } from "./policy.js";
import { BlockProof, DocumentProof, ShownBlock } from "./proof-shape.js";
import { type ProvenIndex, provedIndex } from "./provable.js";
import { Head } from "./range-shape.js";
import { tableName } from "./records.js";
import { count, id, object, openStruct, optional, type Shape, struct, text, time } from "./shape.js";

const CHECKPOINTS_CACHED_MAX = 16;

/** The revision asked for: the current one, a version, or the one at a moment. */
export interface Question {
  table: string;
  key: string;
  version?: number | undefined;
  moment?: Moment | undefined;
}

/** What was proved, as of `checkpoint`. A server can present an old one: compare it with the newest seen. */
export interface Proven {
  checkpoint: Checkpoint;
  /** The id of the table with this name; null if there was none. */
  table: string | null;
  tableState: "active" | "dropped" | "absent";
  /** Possibly a delete. Null if there was none, or if a dropped table hides it. */
  revision: ProvenRevision | null;
  /** In a history, the revisions before `revision`, newest first. */
  older: readonly ProvenRevision[];
  declaration: JsonObject | null;
  /** The block that wrote the table's entry in the catalogue. `declaration` applies at least since then. */
  entrySeq?: number | undefined;
}

export interface ProvenBlock {
  checkpoint: Checkpoint;
  block: Block;
}

export interface VerifierOptions {
  policy: TrustPolicy;
  /** The ledger's log, "<cluster>/<ledger>". */
  origin: string;
  ledgerId: string;
  signers?: readonly RequiredSigners[] | undefined;
}

const readMoment: Shape<Moment> = (value, where) =>
  ("seq" in object(value, where) ? struct({ seq: count }) : struct({ at: time }))(value, where);
const readQuestion = openStruct({
  table: text,
  key: text,
  version: optional(count),
  moment: optional(readMoment),
});

/** Verifies proofs in the form of receipts, which contain the documents. */
export class ProofVerifier {
  readonly #checkpoints = new Map<string, Promise<Checkpoint>>();

  private constructor(
    readonly policy: TrustPolicy,
    readonly origin: string,
    readonly ledgerId: string,
    readonly demands: readonly RequiredSigners[],
  ) {}

  static async create({ policy, origin, ledgerId, signers = [] }: VerifierOptions): Promise<ProofVerifier> {
    checkPolicy(policy);
    const demands = await asPolicy("required signers", demandsOn(ledgerOf(text(origin, "origin")), signers));
    return new ProofVerifier(policy, origin, id(ledgerId, "ledger id"), demands);
  }

  async checkpoint(note: string): Promise<Checkpoint> {
    let checkpoint = this.#checkpoints.get(note);
    if (!checkpoint) {
      checkpoint = verifyCheckpoint(note, this.policy, this.origin);
      if (this.#checkpoints.size >= CHECKPOINTS_CACHED_MAX) this.#checkpoints.clear();
      this.#checkpoints.set(note, checkpoint);
    }
    return checkpoint;
  }

  /** A revision, a delete, or nothing. A dropped table shows only revisions asked for by version. */
  async document(proof: unknown, question: Question): Promise<Proven> {
    const { table: name, key, version, moment } = readQuestion(question, "question");
    const { journal, table, entry } = await this.#open(proof, name, moment);
    if (!table || (table.state === "dropped" && version === undefined)) {
      checkOnly(entry);
      return this.#proven(journal, table);
    }
    const verifier = new EntryVerifier(journal, entry, table.id, key);
    const found = await (version === undefined ? verifier.newest(moment) : verifier.version(version, moment));
    return this.#proven(journal, table, found ? [found] : []);
  }

  /**
   * Revisions without gaps, from the newest one on. The history is complete if the last one is version 0.
   *
   * With `later`, they are those just before it, in the table that an earlier page proved.
   */
  async history(
    proof: unknown,
    name: string,
    key: string,
    later?: Later & { tableId?: string },
  ): Promise<Proven> {
    const { journal, table: named, entry } = await this.#open(proof, name);
    const table: Table | null =
      later?.tableId && later.tableId !== named?.id
        ? { id: later.tableId, state: "dropped", approvals: undefined, declaration: undefined }
        : named;
    if (!table) {
      checkOnly(entry);
      return this.#proven(journal, table);
    }
    return this.#proven(
      journal,
      table,
      await new EntryVerifier(journal, entry, table.id, text(key, "key")).history(later),
    );
  }

  /** The table that has the name. Covers none of its documents. */
  async table(proof: unknown, name: string): Promise<Proven> {
    const { journal, table, entry } = await this.#open(proof, name);
    checkOnly(entry);
    return this.#proven(journal, table);
  }

  /** A provable index with its current root, from the first line of a range proof. */
  async index(proof: unknown, table: string, index: string): Promise<ProvenIndex> {
    const head = Head(proof, "head");
    const journal = await Journal.open(
      await this.checkpoint(head.root.checkpoint),
      this.ledgerId,
      head.root.seal,
    );
    return provedIndex(journal, head, text(table, "table"), text(index, "index"), this.demands);
  }

  /** A block of the journal, with all that its header commits to. */
  async block(proof: unknown, served: unknown): Promise<ProvenBlock> {
    const [{ checkpoint, path }, shown] = [BlockProof(proof, "proof"), ShownBlock(served, "block")];
    const journal = await Journal.open(await this.checkpoint(checkpoint), this.ledgerId);
    const block = await provedContents(await journal.header({ header: shown.header, path }), shown);
    for (const { leaf, signers } of block.revisions) {
      await checkDemands(this.demands, tableName(leaf.table), {
        op: leaf.op,
        seq: block.header.seq,
        signers,
      });
    }
    return { checkpoint: journal.checkpoint, block };
  }

  async #open(proof: unknown, name: string, moment?: Moment) {
    const { checkpoint, seal, table, document } = DocumentProof(proof, "proof");
    const journal = await Journal.open(await this.checkpoint(checkpoint), this.ledgerId, seal);
    return {
      journal,
      table: await provedTable(journal, table, text(name, "table"), moment),
      entry: document,
    };
  }

  async #proven(
    { checkpoint }: Journal,
    table: Table | null,
    revisions: ProvenRevision[] = [],
  ): Promise<Proven> {
    if (!table)
      return { checkpoint, table, tableState: "absent", revision: null, older: [], declaration: null };
    for (const each of revisions) {
      await checkApproved(table.approvals, each);
      await checkDemands(this.demands, tableName(table.id), each);
    }
    const [revision = null, ...older] = revisions;
    return {
      checkpoint,
      table: table.id,
      tableState: table.state,
      revision,
      older,
      declaration: table.declaration ?? null,
      entrySeq: table.entrySeq,
    };
  }
}
