/** Signatures of authors and approvers, made with Ed25519 keys or passkeys. */

import {
  type Bytes,
  concat,
  HASH_SIZE_BYTES,
  sha256,
  startsWith,
  toBase64,
  toHex,
  utf8,
} from "../format/bytes.js";
import { parseJson } from "../format/json.js";
import { brief, decoded, ensure } from "./errors.js";
import { ED25519, parseKey, type VerifierKey } from "./note.js";
import { canonicalBytes, type Information, type Leaf, type Signature, type Signed } from "./records.js";
import { base64, object } from "./shape.js";
import { verifiesEd25519, verifiesEs256 } from "./webcrypto.js";

/** The type of a passkey's verifier key. The hash of the site's name and a point of P-256 follow. */
export const PASSKEY = concat([0xff], utf8("stele-webauthn-es256"));
export const POINT_SIZE_BYTES = 65;

const ED25519_KEY_SIZE_BYTES = 32;
const PASSKEY_SIZE_BYTES = HASH_SIZE_BYTES + POINT_SIZE_BYTES;
const KEY_LENGTH_MAX = 512;
const SIGNATURES_MAX = 16;
const SIGNATURE_PART_SIZE_BYTES_MAX = 1_536;
const USER_PRESENT_AND_VERIFIED = 0x05;
const INVISIBLE =
  /[\0- \x7f-\xa0\xad\u061c\u180e\u2000-\u200f\u2028-\u202f\u205f-\u206f\ufeff\u{e0000}-\u{e0fff}]/u;

const signaturePart = base64(SIGNATURE_PART_SIZE_BYTES_MAX);

async function parseSigner(text: string): Promise<VerifierKey> {
  const key = await parseKey(text);
  const material = concat([key.type], key.publicKey);
  const fits =
    key.type === ED25519
      ? key.publicKey.length === ED25519_KEY_SIZE_BYTES
      : startsWith(material, PASSKEY) && material.length === PASSKEY.length + PASSKEY_SIZE_BYTES;
  ensure(
    fits && [...text].length <= KEY_LENGTH_MAX && !INVISIBLE.test(key.name),
    "invalid-signature",
    `${brief(text)} is not the verifier key of an Ed25519 key or a passkey`,
  );
  return key;
}

/** Identifies signers regardless of their names. */
export async function identitiesOf(verifierKeys: readonly string[]): Promise<Set<string>> {
  const keys = await Promise.all(verifierKeys.map(parseSigner));
  return new Set(keys.map((key) => toHex(key.publicKey.subarray(-POINT_SIZE_BYTES))));
}

/** The verifier keys that signed a revision. `at` is the time of its block, if known. */
export async function signersOfLeaf(ledger: string, leaf: Leaf, at: string | null): Promise<string[]> {
  const { commitment, key, op, table, version, signed } = leaf;
  return signed ? signersOf({ commitment, key, ledger, op, table, version }, signed, at) : [];
}

export async function checkErasureSignatures(
  ledger: string,
  { erasure, signed }: Information,
  at: string,
): Promise<void> {
  if (!signed) return;
  ensure(erasure, "malformed", "signatures belong to the information of an erasure alone");
  await signersOf({ ...erasure, ledger, op: "erase" }, signed, at);
}

async function signersOf(
  members: object,
  { signatures, ...limits }: Signed,
  at: string | null,
): Promise<string[]> {
  ensure(
    !at || !limits.expires || at <= limits.expires,
    "invalid-signature",
    `the signatures expired at ${limits.expires}, and it was ${at}`,
  );
  const keys = signatures.map((each) => each.key);
  ensure(
    0 < keys.length && keys.length <= SIGNATURES_MAX && (await identitiesOf(keys)).size === keys.length,
    "invalid-signature",
    `a signed write has 1 to ${SIGNATURES_MAX} signatures of different keys`,
  );
  const statement = concat(
    canonicalBytes({ ...members, ...limits, statement: "stele.write/v1" }),
    utf8("\n"),
  );
  for (const signature of signatures) {
    const key = await parseSigner(signature.key);
    ensure(
      await hasSigned(key, statement, signature),
      "invalid-signature",
      `the signature of ${key.name} is not of this write`,
    );
  }
  return keys;
}

async function hasSigned(key: VerifierKey, statement: Bytes, shown: Signature): Promise<boolean> {
  const signature = signaturePart(shown.signature, "signature");
  if (key.type === ED25519) {
    return (
      !shown.authenticator_data && !shown.client_data && verifiesEd25519(key.publicKey, signature, statement)
    );
  }
  // WebAuthn level 2, section 7.2.
  const authenticatorData = signaturePart(shown.authenticator_data, "authenticator_data");
  const clientData = signaturePart(shown.client_data, "client_data");
  const client = object(
    decoded("client_data", () => parseJson(clientData)),
    "client_data",
  );
  const challenge = toBase64(await sha256(statement))
    .replaceAll("+", "-")
    .replaceAll("/", "_")
    .replace("=", "");
  return (
    client.type === "webauthn.get" &&
    client.challenge === challenge &&
    startsWith(authenticatorData, key.publicKey.subarray(-PASSKEY_SIZE_BYTES, -POINT_SIZE_BYTES)) &&
    ((authenticatorData[HASH_SIZE_BYTES] ?? 0) & USER_PRESENT_AND_VERIFIED) === USER_PRESENT_AND_VERIFIED &&
    verifiesEs256(
      key.publicKey.subarray(-POINT_SIZE_BYTES),
      signature,
      concat(authenticatorData, await sha256(clientData)),
    )
  );
}
