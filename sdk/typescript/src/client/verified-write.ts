/** Checks that the signed journal has what a write has sent. All kinds of writes go through it. */

import { canonical, type JsonObject } from "../format/json.js";
import { ensure, expect, Unsupported } from "../verify/errors.js";
import { CONTEXTS_TABLE } from "../verify/history.js";
import { documentReceipt, type ProofVerifier, VerificationError } from "../verify/index.js";
import { checkInclusion } from "../verify/merkle.js";
import { DocumentProof, path } from "../verify/proof-shape.js";
import { commitmentOf, Header, Leaf, leafHash, provedInformation, tableName } from "../verify/records.js";
import { checkNotWithheld, withContents } from "../verify/responses.js";
import { count, hash, object, optional, struct } from "../verify/shape.js";
import { declaredTypes, listOf, withTypes } from "./decoding.js";
import { idempotencyKeyOf } from "./encoding.js";
import { hasCode, VerificationFailed, WriteUnverified } from "./errors.js";
import { mayDiffer, type Sent, storedForm, updated } from "./expected.js";
import type { PutOptions } from "./options.js";
import { readDocument, receiptText, tableAt } from "./proved.js";
import { clientError, type Prover } from "./prover.js";
import type { Committed, Data, Written } from "./results.js";

type Shown = Written & { data?: JsonObject; proof?: JsonObject; previous?: JsonObject };
type Response = Shown &
  Partial<Record<"revisions" | "info" | "extends" | "context" | "other_context", unknown>>;

const ShownContext = struct({ leaf: Leaf, index: count, leaf_path: path, salt: optional(hash) });

export class VerifiedWrite {
  /** The block must have this key, so no response to an earlier write can pass. */
  readonly idempotencyKey: string;
  #verifier!: ProofVerifier;
  #header!: Header;
  #mayCascade = false;

  constructor(
    private readonly prover: Prover,
    private readonly options: PutOptions,
  ) {
    this.idempotencyKey = idempotencyKeyOf(options.idempotencyKey);
  }

  /** Runs before the write is sent, and returns the parameters that ask for its proofs. */
  readonly prepare = async () => {
    const { guard, channel } = this.prover;
    const [policy, known] = await Promise.all([guard.keys.policy(), guard.newest()]);
    const made = guard.verifier(policy, known, channel, this.options);
    this.#verifier = await made.catch((cause) => Promise.reject(clientError(cause)));
    return { proof: "true", since: known?.size, cosigners: policy.cosigners() || undefined };
  };

  /** The result of a committed write, made of what is proved. Each error says that it has happened. */
  async check(decoded: Partial<Committed>, sent: Iterable<Sent>): Promise<Committed> {
    try {
      const response = storedForm(decoded) as unknown as Response;
      const revisions: Committed["revisions"] = [];
      const [all, listed] = [[...sent], listOf<Shown>(response.revisions ?? [response])];
      this.#mayCascade = all.some((each) => each.mayCascade);
      const causes = new Map(paired(all, listed, this.#mayCascade).map(([each, shown]) => [shown, each]));
      ensure(causes.size === all.length, "mismatch", "a sent revision is missing");
      for (const shown of listed) {
        const cause = causes.get(shown);
        revisions.push(
          await (cause ? this.#revision(cause, shown, response) : this.#cascade(shown, response)),
        );
      }
      await this.#checkBlock(all.length, response);
      return { tx: response.tx, seq: response.seq, at: response.at, revisions };
    } catch (failure) {
      const cause = clientError(failure);
      // A server that denies the ledger refutes no write.
      const isForged = cause instanceof VerificationFailed && !hasCode(cause.cause, "ledger-unknown");
      const error = isForged ? cause : new WriteUnverified("write-unverified", `${cause}`, { cause });
      error.message += ". The server has reported the write as committed: do not repeat it as a new write";
      const written = { tx: decoded.tx, seq: decoded.seq, at: decoded.at };
      throw Object.assign(error, { mayHaveHappened: true, idempotencyKey: this.idempotencyKey, written });
    }
  }

  /** The block must have the sent context, and otherwise only the verified revisions. */
  async #checkBlock(verified: number, response: Response) {
    const { tx, revision_count: size, revision_root: root } = this.#header;
    const shown = response.context === undefined ? undefined : ShownContext(response.context, "context");
    const { context } = this.prover.channel;
    if (shown) {
      const { leaf, index, leaf_path } = shown;
      expect("leaf of the context", `${CONTEXTS_TABLE}/${tx}`, `${tableName(leaf.table)}/${leaf.key}`);
      await checkInclusion("the context", await leafHash(leaf as JsonObject), index, leaf_path, {
        size,
        root,
      });
    }
    if (!this.#mayCascade) expect("number of revisions in the block", verified + (shown ? 1 : 0), size);
    if (shown && !shown.salt && context) throw new Unsupported("the context of the block was erased");
    const isSent =
      shown?.salt && context
        ? (await commitmentOf(shown.salt, JSON.parse(context))) === shown.leaf.commitment
        : !shown && !context;
    if (!isSent && response.other_context)
      throw new Unsupported("the first request with this key had another context, or it was erased");
    ensure(isSent, "mismatch", "the block has another context than was sent");
  }

  async #checkCondition(sent: Sent, { key, version }: Shown, response: Response) {
    const { ifAbsent, ifVersion = sent.ifVersion } = this.options;
    if (typeof ifVersion === "number") expect("version", ifVersion + 1, version);
    if (version === 0 || !(ifAbsent || ifVersion === null || sent.key === undefined)) return;
    const options = { ...this.options, version: version - 1 };
    const { revision } = await readDocument(this.prover, sent.table, key, options);
    const wasAbsent = revision?.op === "delete" || (revision?.erasedBy ?? response.seq) < response.seq;
    ensure(wasAbsent, "mismatch", "the write has replaced a document that had to be absent");
  }

  async #revision(sent: Sent, shown: Shown, response: Response) {
    const [{ table, updates = [] }, { key, version }] = [sent, shown];
    // The response's document only opens the commitment. It is compared with the sent one below.
    const data = sent.data === null ? undefined : (shown.data ?? (storedForm(sent.data) as JsonObject));
    const canOpen = shown.data || !(updates.length || this.#mayCascade);
    const proof = shown.proof && canOpen ? withContents(shown.proof, [data]) : undefined;
    const found = await this.#proved(table, key, version, response, proof);
    const { revision, receipt } = found;
    const { document, table: entry } = DocumentProof(receipt.proof, "proof");
    const header = Header(document.revision?.place?.header, "header");
    const info = await provedInformation(header, object(response.info, "info"));
    expect("idempotency key of the block", this.idempotencyKey, info.idempotency_key ?? null);
    for (const name of ["seq", "tx", "at"] as const) expect(name, header[name], response[name]);
    this.#header = header;
    await this.#checkCondition(sent, shown, response);
    const { sql } = (entry.revision?.data ?? {}) as { sql?: { foreign_keys?: unknown[] } };
    const hasKeys =
      sql?.foreign_keys?.length || canonical(entry.revision?.data ?? {}).includes('"references":');
    const mayBeChanged = this.#mayCascade && hasKeys && sent.data !== null;
    if (mayBeChanged && revision.op === "delete") throw cascaded();
    expect("operation", sent.data === null ? "delete" : "put", revision.op);
    const { warn } = this.prover.channel.binding;
    const result = { table, key, version, receipt: () => receiptText(receipt, warn) };
    if (!revision.data) return result;

    const { declaration } = await tableAt(this.prover, table, key, header.seq, found, this.options);
    const previous = () => this.#proved(table, key, version - 1, response, shown.previous);
    const before = sent.data ? undefined : (await previous()).revision;
    ensure(!this.#mayCascade || before?.seq !== header.seq, "mismatch", "the previous version was not sent");
    const base = sent.data ?? before?.data;
    ensure(base, "mismatch", "the update follows a delete");
    const expected = storedForm(updates.reduce(updated, base), declaration) as JsonObject;
    const isSame = canonical(expected) === canonical(revision.data);
    if (!isSame && mayBeChanged) throw cascaded();
    if (!isSame && updates.length && mayDiffer(expected, entry.revision?.data ?? {}))
      throw new Unsupported("this client cannot follow an update that meets Ion types or dropped columns");
    ensure(isSame, "mismatch", "the journal has another document than the one that was sent");
    if (!updates.length) return result;
    return { ...result, data: withTypes(expected, declaredTypes(declaration)) as Data };
  }

  /** A revision that was not sent. Without a proof it has no receipt: they can be too many to read. */
  async #cascade({ table, key, version, data, proof }: Shown, response: Response) {
    ensure(this.#mayCascade, "mismatch", "the response has a revision that was not sent");
    if (!proof) return { table, key, version };
    const found = await this.#proved(table, key, version, response, withContents(proof, [data]));
    expect("block of a revision", response.seq, found.revision.seq);
    return {
      table,
      key,
      version,
      receipt: () => receiptText(found.receipt, this.prover.channel.binding.warn),
    };
  }

  /** A version, by the response's proof. Without one that the known keys have signed, it is read. */
  async #proved(table: string, key: string, version: number, response: Response, proof?: JsonObject) {
    ensure(version >= 0, "mismatch", "the update has no version before it");
    const [question, verifier, { options }] = [{ table, key, version }, this.#verifier, this];
    const proven = await (proof && verifier.document(proof, question).catch(unlessUnsigned));
    const { guard, channel } = this.prover;
    if (proven) await guard.admit(proven.checkpoint, verifier.ledgerId, channel, options, response.extends);
    const found = proven
      ? { ...proven, receipt: () => documentReceipt(verifier, { proof }, question, proven) }
      : await readDocument(this.prover, table, key, { ...options, version });
    const { revision, entrySeq = 0 } = found;
    if (revision ? revision.erasedBy !== null : entrySeq > response.seq)
      throw new Unsupported("the revision was erased, or its table replaced");
    ensure(revision, "mismatch", `the journal has no version ${version} of the document`);
    checkNotWithheld(revision);
    return { ...found, revision, receipt: found.receipt() };
  }
}

function cascaded(): Unsupported {
  return new Unsupported("a foreign key may have changed or deleted a document that was sent");
}

function unlessUnsigned(error: unknown): undefined {
  if (!(error instanceof VerificationError && error.code === "unsigned")) throw error;
}

/** Find each sent revision in the response, which may also list those that foreign keys have caused. */
function paired(sent: Iterable<Sent>, listed: Shown[], mayCascade: boolean): [Sent, Shown][] {
  const versions = new Map<string, number>();
  return Array.from(sent, (each, index) => {
    const fits = (shown?: Shown) => shown?.table === each.table && shown.key === (each.key ?? shown.key);
    const shown = fits(listed[index]) ? listed[index] : listed.find(fits);
    const name = `${each.table}/${each.key}`;
    if (!shown && mayCascade && each.data) throw cascaded();
    ensure(shown && shown.version > (versions.get(name) ?? -1), "mismatch", "a sent revision is missing");
    versions.set(name, shown.version);
    return [each, shown];
  });
}
