/** Checks that the signed journal has what a write has sent. All kinds of writes go through it. */

import { canonical, type JsonObject } from "../format/json.js";
import { ensure, expect, Unsupported } from "../verify/errors.js";
import { documentReceipt, type ProofVerifier, VerificationError } from "../verify/index.js";
import { DocumentProof } from "../verify/proof-shape.js";
import { Header, provedInformation } from "../verify/records.js";
import { checkNotWithheld, withContents } from "../verify/responses.js";
import { object } from "../verify/shape.js";
import { declaredTypes, listOf, withTypes } from "./decoding.js";
import { idempotencyKeyOf } from "./encoding.js";
import { VerificationFailed, WriteUnverified } from "./errors.js";
import { mayDiffer, type Sent, storedForm, updated } from "./expected.js";
import type { PutOptions } from "./options.js";
import { readDocument, receiptText, tableAt } from "./proved.js";
import { clientError, type Prover } from "./prover.js";
import type { Committed, Data, Written } from "./results.js";

type Shown = Written & { data?: JsonObject; proof?: JsonObject; previous?: JsonObject };
type Response = Shown & { revisions?: unknown; info?: unknown; extends?: unknown };

export class VerifiedWrite {
  /** The block must have this key, so no response to an earlier write can pass. */
  readonly idempotencyKey: string;
  #verifier!: ProofVerifier;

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
      for (const [each, shown] of paired(sent, listOf<Shown>(response.revisions ?? [response])))
        revisions.push(await this.#revision(each, shown, response));
      return { tx: response.tx, seq: response.seq, at: response.at, revisions };
    } catch (failure) {
      const cause = clientError(failure);
      const isForged = cause instanceof VerificationFailed;
      const error = isForged ? cause : new WriteUnverified("write-unverified", `${cause}`, { cause });
      error.message += ". The server has reported the write as committed: do not repeat it as a new write";
      const written = { tx: decoded.tx, seq: decoded.seq, at: decoded.at };
      throw Object.assign(error, { mayHaveHappened: true, idempotencyKey: this.idempotencyKey, written });
    }
  }

  async #revision(sent: Sent, shown: Shown, response: Response) {
    const [{ table, updates = [] }, { key, version }] = [sent, shown];
    if (this.options.ifVersion !== undefined) expect("version", this.options.ifVersion + 1, version);
    // The response's document only opens the commitment. It is compared with the sent one below.
    const data = sent.data === null ? undefined : (shown.data ?? (storedForm(sent.data) as JsonObject));
    const canOpen = shown.data || !updates.length;
    const proof = shown.proof && canOpen ? withContents(shown.proof, [data]) : undefined;
    const found = await this.#proved(table, key, version, response, proof);
    const { revision, receipt } = found;
    const { document, table: entry } = DocumentProof(receipt.proof, "proof");
    const header = Header(document.revision?.place?.header, "header");
    const info = await provedInformation(header, object(response.info, "info"));
    expect("idempotency key of the block", this.idempotencyKey, info.idempotency_key ?? null);
    for (const name of ["seq", "tx", "at"] as const) expect(name, header[name], response[name]);
    expect("operation", sent.data === null ? "delete" : "put", revision.op);
    const { warn } = this.prover.channel.binding;
    const result = { table, key, version, receipt: () => receiptText(receipt, warn) };
    if (!revision.data) return result;

    const { declaration } = await tableAt(this.prover, table, key, header.seq, found, this.options);
    const previous = () => this.#proved(table, key, version - 1, response, shown.previous);
    const base = sent.data ?? (await previous()).revision.data;
    ensure(base, "mismatch", "the update follows a delete");
    const expected = storedForm(updates.reduce(updated, base), declaration) as JsonObject;
    const isSame = canonical(expected) === canonical(revision.data);
    if (!isSame && updates.length && mayDiffer(expected, entry.revision?.data ?? {}))
      throw new Unsupported("this client cannot follow an update that meets Ion types or dropped columns");
    ensure(isSame, "mismatch", "the journal has another document than the one that was sent");
    if (!updates.length) return result;
    return { ...result, data: withTypes(expected, declaredTypes(declaration)) as Data };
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

function unlessUnsigned(error: unknown): undefined {
  if (!(error instanceof VerificationError && error.code === "unsigned")) throw error;
}

/** Find each sent revision in the response, which may also list those that foreign keys have caused. */
function paired(sent: Iterable<Sent>, listed: Shown[]): [Sent, Shown][] {
  const versions = new Map<string, number>();
  return Array.from(sent, (each, index) => {
    const fits = (shown?: Shown) => shown?.table === each.table && shown.key === (each.key ?? shown.key);
    const shown = fits(listed[index]) ? listed[index] : listed.find(fits);
    const name = `${each.table}/${each.key}`;
    ensure(shown && shown.version > (versions.get(name) ?? -1), "mismatch", "a sent revision is missing");
    versions.set(name, shown.version);
    return [each, shown];
  });
}
