// Signatures of authors and approvers, as in stele/verify/approvals.py. docs/reference/formats.md has the formats.

import { Wrong, canonical, fromBase64, joined, sha256 } from "./encoding.js";

const encoder = new TextEncoder();
const HASH_SIZE_BYTES = 32;
const POINT_SIZE_BYTES = 65;
const USER_PRESENT_AND_VERIFIED = 0x05;

// The type of a passkey's verifier key. The hash of the site's name and a point of P-256 follow.
export const PASSKEY = joined([0xff], encoder.encode("stele-webauthn-es256"));

const startsWith = (bytes, start) => start.every((byte, index) => byte === bytes[index]);

function materialOf(key) {
  return fromBase64(key.split("+").slice(2).join("+"), `the key of ${key.split("+")[0]}`);
}

// Identifies a key regardless of its name.
const identityOf = (key) => materialOf(key).slice(-POINT_SIZE_BYTES).join();

// Checks the signatures of a revision; returns the signers' verifier keys. `at` is the time of its block, if known.
export async function checkSignatures(ledger, leaf, at, told) {
  if (leaf.signed === undefined) return [];
  const { signatures, ...limits } = leaf.signed;
  const { commitment, key, op, table, version } = leaf;
  // The limits are first, so that none can replace another member.
  const said = { ...limits, commitment, key, ledger, op, statement: "stele.write/v1", table, version };
  const statement = encoder.encode(`${canonical(said)}\n`);
  if (at !== undefined && limits.expires < at) throw new Wrong("the signatures had expired");
  for (const each of signatures) {
    const name = each.key.split("+")[0];
    // A malformed signature is invalid, too.
    if (!(await isSigned(each, statement).catch(() => false))) throw new Wrong(`the signature of ${name} is not of this revision`);
    told(`It is signed by ${each.key}.`);
  }
  return signatures.map((each) => each.key);
}

async function isSigned(signature, statement) {
  const material = materialOf(signature.key);
  const made = fromBase64(signature.signature, "a signature");
  if (material[0] === 1) {
    const key = await crypto.subtle.importKey("raw", material.slice(1), "Ed25519", false, ["verify"]);
    return crypto.subtle.verify("Ed25519", key, made, statement);
  }
  if (!startsWith(material, PASSKEY)) return false;
  const authenticatorData = fromBase64(signature.authenticator_data, "data of a passkey");
  const clientData = fromBase64(signature.client_data, "data of a browser");
  const { type, challenge } = JSON.parse(new TextDecoder().decode(clientData));
  const wanted = btoa(String.fromCharCode(...(await sha256(statement))));
  return (
    type === "webauthn.get" &&
    challenge === wanted.replaceAll("+", "-").replaceAll("/", "_").replace("=", "") &&
    startsWith(authenticatorData, material.slice(PASSKEY.length, PASSKEY.length + HASH_SIZE_BYTES)) &&
    (authenticatorData[HASH_SIZE_BYTES] & USER_PRESENT_AND_VERIFIED) === USER_PRESENT_AND_VERIFIED &&
    isOfPasskey(material, made, joined(authenticatorData, await sha256(clientData)))
  );
}

// Whether the passkey with this verifier key made the signature.
export async function isOfPasskey(material, signature, signed) {
  const algorithm = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };
  const point = material.slice(-POINT_SIZE_BYTES);
  const key = await crypto.subtle.importKey("raw", point, algorithm, false, ["verify"]);
  return crypto.subtle.verify(algorithm, key, pairOf(signature), signed);
}

// Converts a signature from DER (WebAuthn) to two numbers of 32 bytes (WebCrypto).
function pairOf(der) {
  const pair = new Uint8Array(2 * HASH_SIZE_BYTES);
  let at = 2;
  for (const end of [HASH_SIZE_BYTES, 2 * HASH_SIZE_BYTES]) {
    const size = der[at + 1];
    const number = der.slice(at + 2, at + 2 + size).slice(-HASH_SIZE_BYTES);
    pair.set(number, end - number.length);
    at += 2 + size;
  }
  return pair;
}

// Throws if a revision of block `seq` lacks signatures that its table's rules require.
export function checkApproved(approvals, leaf, seq, signers) {
  if (!approvals || seq < approvals.since) return;
  const rule = approvals.rules?.find((each) => each.operation === leaf.op);
  if (!rule) return;
  const signed = new Set(signers.map(identityOf));
  const count = rule.approvers.filter((each) => signed.has(identityOf(each))).length;
  if (count < rule.required) {
    const names = rule.approvers.map((each) => each.split("+")[0]).join(", ");
    throw new Wrong(`it lacks approvals: ${count} of the ${rule.required} signatures needed from ${names}`);
  }
}
