/** Cosigned answers: replicas have each run a statement, and signed its rows. The verifier evaluates nothing. */

import { type Bytes, concat, fromHex, sha256, toHex, utf8 } from "../format/bytes.js";
import { canonical, type Json, type JsonObject, parseJson } from "../format/json.js";
import type { Checkpoint } from "./checkpoint.js";
import { decoded, ensure, expect, Unsupported, VerificationError } from "./errors.js";
import type { Moment } from "./journal.js";
import { KEY_ID_SIZE_BYTES, labelOf, parseSignature, splitNote, type VerifierKey } from "./note.js";
import { NO_QUORUM, type TrustPolicy } from "./policy.js";
import type { ProofVerifier } from "./proof.js";
import { count, flag, list, nullable, object, oneOf, optional, readProved, struct, text } from "./shape.js";
import { verifiesEd25519 } from "./webcrypto.js";

const RESULT = ["columns", "rows", "row_types"];
const TABLES = "stele.tables/v1";
/** A comment may follow the name. A match inside a text only adds a needless caveat. */
const CALLS_CHANGES = /\bchanges"?\s*(\(|\/\*|--)/iu;

const values = list((value) => value as Json);
const Proof = struct({ checkpoint: text, signatures: text });

/**
 * The answer as of block `read_seq`, whose time is `at`. `types` belong to the parameters.
 * The dialect "postgres" has `parameter_types` and `column_types` instead, and its rows are arrays of texts.
 * Its `time_zone` is omitted for UTC, and its `interval_style` for "postgres".
 */
export type AnswerReceipt = ReturnType<typeof AnswerReceipt>;
const AnswerReceipt = struct({
  receipt: oneOf(3),
  kind: oneOf("cosigned"),
  ledger: text,
  ledger_id: text,
  dialect: text,
  statement: text,
  parameters: values,
  types: optional(object),
  parameter_types: optional(list(nullable(text))),
  time_zone: optional(text),
  interval_style: optional(text),
  strict: optional(flag),
  as_of: optional(text),
  read_seq: count,
  at: text,
  sealed_at: text,
  warnings: list(text),
  erased: count,
  columns: list(text),
  column_types: optional(list(object)),
  rows: values,
  row_types: optional(object),
  proof: object,
});

/** A table that was read as of `block`, or whose revisions were read from `from_block` to `block`. */
export type TableRead = ReturnType<typeof TableRead>;
const TableRead = struct({ id: text, block: count, from_block: optional(count) });
const Tables = struct({ tables: list(TableRead) });

export interface CosignedAnswer {
  receipt: AnswerReceipt;
  checkpoint: Checkpoint;
  /** The names of the replicas that signed the answer, such as "cluster/n1". */
  signers: readonly string[];
  /** The number of replicas in the policy. */
  replicas: number;
  /** Null if the receipt does not record the tables that were read. */
  tables: readonly TableRead[] | null;
  /** What an answer of `changes()` does not prove. Its rows depend on the asker's grants. */
  caveat?: string;
}

/** A statement as its request has it. Without `moment`, it asks about the checkpoint's last block. */
export interface AnswerQuestion {
  statement: string;
  parameters: readonly Json[];
  types?: JsonObject | undefined;
  strict?: boolean | undefined;
  moment?: Moment | undefined;
}

/** The part of a policy that must sign an answer about the log `origin`. */
export function replicaPolicy(policy: TrustPolicy, origin: string): TrustPolicy {
  const replicas = policy.ofReplicas(origin);
  ensure(
    replicas.quorum !== NO_QUORUM,
    "invalid-policy",
    "a cosigned answer needs a policy that demands signatures of replicas, because the log's key and witnesses do not count: write one with `stele policy make`",
  );
  return replicas;
}

/** Verifies the receipt of a cosigned answer, whatever it asks. */
export async function verifyAnswer(shown: unknown, verifier: ProofVerifier): Promise<CosignedAnswer> {
  if (verifier.demands.length)
    throw new Unsupported("a cosigned answer does not show the signatures that the option signers requires");
  const { proof, ...members } = object(shown, "receipt");
  const { checkpoint: note, signatures } = Proof(proof, "receipt.proof");
  const checkpoint = await verifier.checkpoint(note);
  const replicas = replicaPolicy(verifier.policy, verifier.origin);
  let signed = `stele.answer/v1\n${splitNote(note).text}`;
  for (const isResult of [false, true]) {
    const part = Object.entries(members).filter(([name]) => RESULT.includes(name) === isResult);
    signed += `${toHex(await sha256(decoded("receipt", () => utf8(canonical(Object.fromEntries(part))))))}\n`;
  }
  const lines = linesOf(signed, signatures);
  const keys = await signersOf(signed, lines, replicas);
  replicas.checkQuorum(keys, "answer");
  const receipt = readProved(AnswerReceipt, shown, "receipt");
  expect("ledger", verifier.origin, receipt.ledger);
  expect("ledger id", verifier.ledgerId, receipt.ledger_id);
  ensure(receipt.read_seq < checkpoint.size, "mismatch", "the block of the answer is after the checkpoint");
  ensure(
    receipt.dialect !== "postgres" || (receipt.column_types?.length ?? 0) === receipt.columns.length,
    "malformed",
    "receipt: column_types must have one type for each column",
  );
  const tables = await tablesOf(signed, lines, replicas);
  const all = namesOf([...replicas.witnesses.values()]);
  const answer = { receipt, checkpoint, signers: namesOf(keys), replicas: all.length, tables };
  return CALLS_CHANGES.test(receipt.statement) ? { ...answer, caveat: caveatOf(tables) } : answer;
}

function caveatOf(tables: readonly TableRead[] | null): string {
  if (!tables)
    return "this receipt does not record which tables changes() read, so it proves no absence of changes";
  if (!tables.length) return "changes() read no table, so this receipt proves no absence of changes";
  return "changes() covers only documents in the listed tables, not other tables or acts such as DROP";
}

/** Refuses a genuine answer to another question. */
export function checkQuestion({ receipt, checkpoint }: CosignedAnswer, question: AnswerQuestion): void {
  const { seq = checkpoint.size - 1, at }: { seq?: number; at?: string } = question.moment ?? {};
  expect("dialect", "partiql", receipt.dialect);
  expect("statement", question.statement, receipt.statement);
  expect("parameters", canonical(question.parameters), canonical(receipt.parameters));
  expect("types of the parameters", canonical(question.types ?? {}), canonical(receipt.types ?? {}));
  expect("strict", String(question.strict ?? false), String(receipt.strict ?? false));
  expect("time asked for", at ?? null, receipt.as_of ?? null);
  if (at === undefined) expect("block of the answer", seq, receipt.read_seq);
}

/** Signatures by name and key id. */
type Lines = Map<string, Bytes>;

function linesOf(signed: string, signatures: string): Lines {
  const { text: whole, lines } = splitNote(`${signed}\n${signatures}`);
  const byLabel = new Map(lines.map(parseSignature).map(({ label, signature }) => [label, signature]));
  ensure(
    whole === signed && byLabel.size === lines.length,
    "malformed",
    "the signatures of the answer have an empty line, or name a signer twice",
  );
  return byLabel;
}

/** The keys that have a line under `prefix` and their name. */
async function signersOf(
  signed: string,
  lines: Lines,
  replicas: TrustPolicy,
  prefix = "",
): Promise<VerifierKey[]> {
  const signers: VerifierKey[] = [];
  for (const key of replicas.witnesses.values()) {
    const signature = lines.get(prefix + labelOf(key));
    if (!signature) continue;
    ensure(
      await verifiesEd25519(key.publicKey, signature, utf8(signed)),
      "invalid-signature",
      `the signature of ${key.name} does not match the answer`,
    );
    signers.push(key);
  }
  return signers;
}

/** The list of tables, if a quorum has signed one for the text `answer`. */
async function tablesOf(answer: string, lines: Lines, replicas: TrustPolicy): Promise<TableRead[] | null> {
  const [listed, another] = [...lines]
    .filter(([label]) => label.startsWith(`${TABLES}+`))
    .map(([label, rest]) => concat(fromHex(label.slice(TABLES.length + 1), KEY_ID_SIZE_BYTES), rest));
  if (!listed) return null;
  ensure(!another, "malformed", "the signatures of the answer have two lists of tables");
  const signed = `${TABLES}\n${toHex(await sha256(utf8(answer)))}\n${toHex(await sha256(listed))}\n`;
  const signers = await signersOf(signed, lines, replicas, `${TABLES}:`);
  try {
    replicas.checkQuorum(signers);
  } catch (error) {
    // Replicas of 0.3.0 sign only the answer.
    if (error instanceof VerificationError && error.code === "unsigned") return null;
    throw error;
  }
  const members = decoded("the list of tables", () => parseJson(listed));
  return readProved(Tables, members, "the list of tables").tables;
}

function namesOf(keys: VerifierKey[]): string[] {
  return [...new Set(keys.map((key) => key.name))].sort();
}
