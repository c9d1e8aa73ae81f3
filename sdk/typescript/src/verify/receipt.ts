/** Receipts: JSON files that prove a fact about a ledger, years later and without a server. */

import { type Json, type JsonObject, parseJson } from "../format/json.js";
import { isDocumentKey, isName } from "../format/names.js";
import { type CosignedAnswer, verifyAnswer } from "./answer.js";
import type { RequiredSigners } from "./approvals.js";
import type { Block } from "./block.js";
import type { Checkpoint } from "./checkpoint.js";
import { decoded, ensure, NewerFormat, Unsupported } from "./errors.js";
import { type Accepted, withFormerKeys } from "./former-keys.js";
import { readHistory } from "./history.js";
import type { TrustPolicy } from "./policy.js";
import { ProofVerifier, type Proven, type Question, type VerifierOptions } from "./proof.js";
import { Header } from "./records.js";
import { withContents } from "./responses.js";
import {
  count,
  id,
  list,
  matching,
  object,
  oneOf,
  openStruct,
  optional,
  struct,
  text,
  time,
} from "./shape.js";
import { verifyStatement } from "./statement-receipt.js";
import { checkStamped } from "./timestamp.js";

export const RECEIPT_SIZE_BYTES_MAX = 64 << 20;
export const ANSWER_RECEIPT_SIZE_BYTES_MAX = 200 << 20;

const values = list((value) => value as Json);

/** A claim and its proof. `ledger` is the log's origin, "<cluster>/<ledger>". */
export interface Receipt extends Omit<ReturnType<typeof Receipt>, "receipt" | "kind"> {
  receipt: 1 | 3;
  kind: ProvedKind | "cosigned";
}
type ProvedKind = ReturnType<typeof Receipt>["kind"];
const Receipt = struct({
  receipt: oneOf(1),
  kind: oneOf("revision", "current", "absence", "as-of", "history", "block", "statement"),
  ledger: text,
  ledger_id: id,
  table: optional(matching(isName, "the name of a table")),
  key: optional(matching(isDocumentKey, "the key of a document")),
  version: optional(count),
  as_of_seq: optional(count),
  as_of: optional(time),
  block: optional(object),
  statement: optional(text),
  parameters: optional(values),
  types: optional(object),
  rows: optional(values),
  erased: optional(count),
  proof: object,
  timestamp: optional(object),
});

const CLAIMS: Record<ProvedKind, string[]> = {
  revision: ["table, key, version"],
  current: ["table, key"],
  absence: ["table, key"],
  "as-of": ["table, key, as_of_seq", "table, key, as_of"],
  history: ["table, key"],
  block: ["block"],
  statement: ["statement, parameters, rows, erased", "statement, parameters, types, rows, erased"],
};
const ENVELOPE = ["receipt", "kind", "ledger", "ledger_id", "proof", "timestamp"];

export interface ReceiptReport extends Accepted {
  /** Compare its kind, ledger, table and key, or statement and parameters, with those that you expect. */
  receipt: Receipt;
  checkpoint: Checkpoint;
  /** Null for a block or a statement. */
  proven: Proven | null;
  block: Block | null;
  /** Only for a cosigned answer. */
  answer?: CosignedAnswer;
  /** The time of the last block, if the receipt claims a later one. The document may have changed since. */
  provedUntil: string | null;
}

/** Verifies a receipt offline. Its timestamp, if any, must cover it, but proves no time here. */
export async function verifyReceipt(
  file: string | Uint8Array,
  policy: TrustPolicy,
  options: { signers?: readonly RequiredSigners[] | undefined } = {},
): Promise<ReceiptReport> {
  const unknown = Object.keys(options).find((name) => name !== "signers");
  if (unknown !== undefined)
    throw new Unsupported(`cannot enforce the option ${unknown}: the only one is signers`);
  const members = membersOf(file);
  const verify = members.receipt === 3 && members.kind === "cosigned" ? cosignedReport : provedReport;
  return withFormerKeys(policy, (keys) => verify(members, { ...options, policy: keys }), blockTimes);
}

type Report = Omit<ReceiptReport, keyof Accepted>;
type Trust = Pick<VerifierOptions, "policy" | "signers">;

function blockTimes({ receipt: { proof, block }, proven, answer }: Report): string[] {
  if (answer) return [answer.receipt.at, answer.receipt.sealed_at];
  if (block) return [Header(block.header, "header").at];
  const sealed = proven ? proof : (proof.parts as { head: { root: JsonObject } }[])[0]?.head.root;
  const revisions = proven ? [proven.revision, ...proven.older] : [];
  const times = revisions.flatMap((each) => each?.at ?? []);
  return sealed?.seal ? [Header(object(sealed.seal, "seal").header, "header").at, ...times] : times;
}

async function provedReport(members: JsonObject, trust: Trust): Promise<Report> {
  const receipt = parseReceipt(members);
  const verifier = await ProofVerifier.create({
    ...trust,
    origin: receipt.ledger,
    ledgerId: receipt.ledger_id,
  });
  const found =
    receipt.kind === "block"
      ? { ...(await verifier.block(receipt.proof, receipt.block)), proven: null }
      : await verifyClaim(receipt, verifier);
  if (receipt.timestamp) await checkStamped(receipt.timestamp, found.checkpoint);
  return { receipt, ...found, provedUntil: provedUntil(receipt) };
}

async function cosignedReport(members: JsonObject, trust: Trust): Promise<Report> {
  const { ledger: origin, ledger_id: ledgerId } = openStruct({ ledger: text, ledger_id: id })(
    members,
    "receipt",
  );
  const answer = await verifyAnswer(members, await ProofVerifier.create({ ...trust, origin, ledgerId }));
  const { as_of, sealed_at } = answer.receipt;
  return {
    receipt: answer.receipt as Partial<Receipt> as Receipt,
    checkpoint: answer.checkpoint,
    proven: null,
    block: null,
    answer,
    provedUntil: as_of !== undefined && sealed_at < as_of ? sealed_at : null,
  };
}

function membersOf(file: string | Uint8Array): JsonObject {
  const limit = (max: number) =>
    ensure(file?.length <= max, "malformed", `a receipt is JSON text of at most ${max} bytes`);
  limit(ANSWER_RECEIPT_SIZE_BYTES_MAX);
  const members = object(
    decoded("receipt", () => parseJson(file)),
    "receipt",
  );
  if (members.kind !== "cosigned") limit(RECEIPT_SIZE_BYTES_MAX);
  return members;
}

function parseReceipt(members: JsonObject): Receipt {
  if ("erasure_list" in members && !("receipt" in members)) {
    throw new Unsupported("this is an erasure list, not a receipt: check it with `stele verify`");
  }
  if (members.receipt === 2 && members.kind === "statement") {
    throw new Unsupported(
      "the receipt's statement needs the whole query engine: check it with `stele verify`",
    );
  }
  if (count(members.receipt, "receipt.receipt") > 1)
    throw new NewerFormat(`receipt of format ${members.receipt}`);
  const receipt = Receipt(members, "receipt");
  const claims = CLAIMS[receipt.kind];
  ensure(
    claims.includes(
      Object.keys(receipt)
        .filter((name) => !ENVELOPE.includes(name))
        .join(", "),
    ),
    "malformed",
    `a receipt of kind ${receipt.kind} names exactly ${claims.join(" or ")}`,
  );
  return receipt;
}

async function verifyClaim(receipt: Receipt, verifier: ProofVerifier) {
  if (receipt.kind === "statement")
    return { checkpoint: await verifyStatement(receipt, verifier), proven: null, block: null };
  const { kind, proof, table = "", key = "", version, as_of_seq: seq, as_of: at } = receipt;
  const moment = seq !== undefined ? { seq } : at !== undefined ? { at } : undefined;
  const proven = await (kind === "history"
    ? verifier.history(proof, table, key)
    : verifier.document(proof, { table, key, version, moment }));
  if (kind === "history") {
    const oldest = (proven.older.at(-1) ?? proven.revision)?.version ?? 0;
    ensure(oldest === 0, "incomplete", `the history ends at version ${oldest}, not at 0`);
  } else {
    ensure(
      kind === kindOf({ version, moment }, proven),
      "mismatch",
      `the proof contradicts a receipt of kind ${kind}`,
    );
  }
  return { checkpoint: proven.checkpoint, proven, block: null };
}

function kindOf(
  { version, moment }: Pick<Question, "version" | "moment">,
  { revision }: Proven,
): Receipt["kind"] {
  if (version === undefined) return moment ? "as-of" : revision?.op === "put" ? "current" : "absence";
  ensure(!moment, "malformed", "a receipt names a version or a moment, not both");
  ensure(revision, "mismatch", `the proof shows no version ${version}`);
  return "revision";
}

function provedUntil({ as_of, proof }: Receipt): string | null {
  if (as_of === undefined) return null;
  const { at } = Header(object(proof.seal, "proof.seal").header, "header");
  return at < as_of ? at : null;
}

function receiptOf(verifier: ProofVerifier, kind: Receipt["kind"], members: JsonObject): JsonObject {
  return { receipt: 1, kind, ledger: verifier.origin, ledger_id: verifier.ledgerId, ...members };
}

/** The receipt of a verified response with a document or its absence. */
export function documentReceipt(
  verifier: ProofVerifier,
  response: unknown,
  question: Question,
  proven: Proven,
): JsonObject {
  const { proof, data } = openStruct({ proof: object, data: optional(object) })(response, "response");
  const { table, key, version, moment } = question;
  return receiptOf(verifier, kindOf(question, proven), {
    table,
    key,
    ...(version !== undefined && { version }),
    ...(moment && ("seq" in moment ? { as_of_seq: moment.seq } : { as_of: moment.at })),
    proof: data ? withContents(proof, [data]) : proof,
  });
}

/** The receipt of a verified response with a whole history. */
export function historyReceipt(
  verifier: ProofVerifier,
  response: unknown,
  { table, key }: Question,
): JsonObject {
  return receiptOf(verifier, "history", { table, key, proof: readHistory(response).proof });
}

/** The receipt of a verified response with a block. */
export function blockReceipt(verifier: ProofVerifier, response: unknown): JsonObject {
  const { proof, ...block } = openStruct({
    proof: object,
    header: object,
    info: object,
    revisions: list(object),
  })(response, "response");
  return receiptOf(verifier, "block", { block, proof });
}
