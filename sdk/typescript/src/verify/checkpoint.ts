/** Signed tree heads (https://c2sp.org/tlog-checkpoint), and their consistency. */

import { fromHex, HASH_SIZE_BYTES, toHex } from "../format/bytes.js";
import { ensure, expect } from "./errors.js";
import { checkConsistency, type Tree } from "./merkle.js";
import { labelOf, noteSigners, splitNote } from "./note.js";
import { checkPolicy, OTHER_KEYS, type TrustPolicy } from "./policy.js";
import { PATH_LENGTH_MAX } from "./proof-shape.js";
import * as shape from "./shape.js";

/** The root of a log at a size, in hex. `origin` names the log. */
export interface TreeHead extends Tree {
  readonly origin: string;
}

/** A tree head whose signatures meet a policy. */
export interface Checkpoint extends TreeHead {
  readonly note: string;
  /** The name and id of the log key that signed. */
  readonly log: string;
  /** The witnesses that signed, by their names in the policy. */
  readonly cosigners: readonly string[];
}

const treeHead = shape.openStruct({ origin: shape.text, size: shape.count, root: shape.hash });

/** Parses the text of a checkpoint, without verifying. */
export function parseTreeHead(text: string): TreeHead {
  const [origin, size = "", encoded, ...extensions] = text.slice(0, -1).split("\n");
  ensure(
    origin && /^(0|[1-9]\d{0,15})$/.test(size) && extensions.every(Boolean),
    "malformed",
    "the note is not a checkpoint",
  );
  const root = toHex(shape.base64(HASH_SIZE_BYTES)(encoded, "checkpoint.root"));
  return treeHead({ origin, size: Number(size), root }, "checkpoint");
}

const TOO_FEW_COSIGNERS =
  "A receipt or export may have been made without a policy, before enough cosigners had signed: ask for a new one, made with this policy";
const OTHER_COSIGNERS = `${TOO_FEW_COSIGNERS}. Other keys have signed it, too. ${OTHER_KEYS}`;

/** Verifies a signed checkpoint of the log `origin`, "<cluster>/<ledger>". */
export async function verifyCheckpoint(
  note: string,
  policy: TrustPolicy,
  origin: string,
): Promise<Checkpoint> {
  checkPolicy(policy);
  const logs = await policy.logKeys(shape.text(origin, "origin"));
  const { text, lines } = splitNote(shape.text(note, "checkpoint"));
  const signers = await noteSigners(text, lines, [...logs, ...policy.witnesses.values()]);
  const head = parseTreeHead(text);
  expect("origin of the checkpoint", origin, head.origin);
  const log = logs.find((key) => signers.includes(key));
  ensure(
    log,
    "unsigned",
    `the trusted log key ${logs.map(labelOf).join(", ")} did not sign the checkpoint. ${OTHER_KEYS}`,
  );
  const likelyCause = lines.length > signers.length ? OTHER_COSIGNERS : TOO_FEW_COSIGNERS;
  const cosigners = policy.checkQuorum(signers, "checkpoint", likelyCause);
  return Object.freeze({ ...head, note, log: labelOf(log), cosigners });
}

/** Verifies that `newer` is an append-only extension of `older`. `path` is the consistency proof, in hex. */
export async function verifyGrowth(older: TreeHead, newer: TreeHead, path: readonly string[]): Promise<void> {
  const [from, to] = [treeHead(older, "older"), treeHead(newer, "newer")];
  const hashes = shape
    .list(shape.hash, PATH_LENGTH_MAX)(path, "path")
    .map((each) => fromHex(each));
  expect("origin of the later checkpoint", from.origin, to.origin);
  if (from.size === 0 && to.size > 0 && hashes.length === 0) return;
  await checkConsistency(from, to, hashes);
}
