/** Signed notes and their keys (https://c2sp.org/signed-note, https://c2sp.org/tlog-cosignature). */

import { type Bytes, concat, fromBase64, sha256, toBase64, toBigInt, toHex, utf8 } from "../format/bytes.js";
import { brief, decoded, ensure, expect } from "./errors.js";
import { requireWebCrypto, verifiesEd25519 } from "./webcrypto.js";

export const ED25519 = 1;
export const COSIGNATURE = 4;
export const ML_DSA_44 = 6;

const KEY_SIZES_BYTES: Record<number, number> = { [ED25519]: 32, [COSIGNATURE]: 32, [ML_DSA_44]: 1_312 };
export const KEY_ID_SIZE_BYTES = 4;
export const TIMESTAMP_SIZE_BYTES = 8;
const NOTE_SIZE_BYTES_MAX = 1_000_000;
const NOTE_SIGNATURES_MAX = 100;
const NOT_A_NAME = /^$|[\p{White_Space}\p{Surrogate}\x1c-\x1f+]/u;

/** A named public key. `text` is "<name>+<id>+<base64 of type and key>". */
export interface VerifierKey {
  readonly name: string;
  readonly id: string;
  readonly type: number;
  readonly publicKey: Bytes;
  readonly text: string;
}

export async function makeKey(name: string, type: number, publicKey: Bytes): Promise<VerifierKey> {
  requireWebCrypto();
  ensure(!NOT_A_NAME.test(name), "malformed", `the key name "${brief(name)}" is empty, or has spaces or "+"`);
  const material = concat([type], publicKey);
  const id = toHex((await sha256(utf8(`${name}\n`), material)).subarray(0, KEY_ID_SIZE_BYTES));
  return { name, id, type, publicKey, text: `${name}+${id}+${toBase64(material)}` };
}

/** Parses a key of any type. */
export async function parseKey(text: string): Promise<VerifierKey> {
  ensure(!text.startsWith("PRIVATE+KEY+"), "malformed", "this is a private key: pass its verifier key");
  const [, name, id, encoded] = /^([^+]+)\+([0-9a-f]{8})\+(.+)$/.exec(text) ?? [];
  ensure(name && id && encoded, "malformed", `${brief(text)} is not a verifier key`);
  const material = decoded(`the key of ${brief(name)}`, () => fromBase64(encoded));
  const key = await makeKey(name, material[0] ?? 0, material.subarray(1));
  expect(`id of the key ${brief(name)}`, key.id, id, "malformed");
  return key;
}

/** Parses the key of a log or a cosigner. */
export async function parseNoteKey(text: string): Promise<VerifierKey> {
  const key = await parseKey(text);
  ensure(
    key.publicKey.length === KEY_SIZES_BYTES[key.type],
    "malformed",
    `the key of ${brief(key.name)} is not of type 01, 04 or 06`,
  );
  return key;
}

/** The name and id, by which a signature refers to its key. */
export function labelOf(key: VerifierKey): string {
  return `${key.name}+${key.id}`;
}

export function includesKey(keys: readonly VerifierKey[], key: VerifierKey): boolean {
  return keys.some((each) => each.text === key.text);
}

/** Splits a note into its text and signature lines, without verifying. */
export function splitNote(note: string): { text: string; lines: string[] } {
  ensure(
    decoded("note", () => utf8(note)).length <= NOTE_SIZE_BYTES_MAX,
    "malformed",
    `a note has at most ${NOTE_SIZE_BYTES_MAX} bytes`,
  );
  const middle = note.lastIndexOf("\n\n");
  ensure(
    middle >= 0 && note.endsWith("\n") && !/[\0-\t\v-\x1f]/.test(note),
    "malformed",
    "the text is not a signed note",
  );
  const lines = note.slice(middle + 2, -1).split("\n");
  ensure(
    lines.length <= NOTE_SIGNATURES_MAX,
    "malformed",
    `a note has at most ${NOTE_SIGNATURES_MAX} signatures`,
  );
  return { text: note.slice(0, middle + 1), lines };
}

/** The trusted keys that signed the text. Other keys, and further signatures of one key, are ignored. */
export async function noteSigners(
  text: string,
  lines: readonly string[],
  trusted: readonly VerifierKey[],
): Promise<VerifierKey[]> {
  const awaited = new Map(trusted.map((key) => [labelOf(key), key]));
  ensure(awaited.size === trusted.length, "invalid-policy", "two trusted keys have the same name and id");
  const signers: VerifierKey[] = [];
  for (const { label, signature } of lines.map(parseSignature)) {
    const key = awaited.get(label);
    if (!key) continue;
    awaited.delete(label);
    ensure(
      await hasSigned(key, text, signature),
      "invalid-signature",
      `the signature of ${key.name} does not match the text`,
    );
    signers.push(key);
  }
  return signers;
}

export function parseSignature(line: string): { label: string; signature: Bytes } {
  const [, name = "", encoded = ""] = /^\u2014 ([^ ]+) ([^ ]+)$/.exec(line) ?? [];
  const bytes = decoded(`the signature of ${brief(name)}`, () => fromBase64(encoded));
  ensure(
    !NOT_A_NAME.test(name) && bytes.length > KEY_ID_SIZE_BYTES,
    "malformed",
    "the note has a line that is not a signature",
  );
  return {
    label: `${name}+${toHex(bytes.subarray(0, KEY_ID_SIZE_BYTES))}`,
    signature: bytes.subarray(KEY_ID_SIZE_BYTES),
  };
}

async function hasSigned(key: VerifierKey, text: string, signature: Bytes): Promise<boolean> {
  if (key.type === ED25519) return verifiesEd25519(key.publicKey, signature, utf8(text));
  const timeS = toBigInt(signature.subarray(0, TIMESTAMP_SIZE_BYTES));
  const message = utf8(`cosignature/v1\ntime ${timeS}\n${text}`);
  return (
    timeS < 2n ** 63n && verifiesEd25519(key.publicKey, signature.subarray(TIMESTAMP_SIZE_BYTES), message)
  );
}
