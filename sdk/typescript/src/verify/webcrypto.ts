/** Signature checks of WebCrypto. A missing algorithm is never reported as a wrong signature. */

import { type Bytes, concat } from "../format/bytes.js";
import { contentAt, elements, INTEGER, SEQUENCE } from "../format/der.js";
import { decoded, Unsupported } from "./errors.js";

const SCALAR_SIZE_BYTES = 32;
const ES256 = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };

export function requireWebCrypto(): void {
  if (!globalThis.crypto?.subtle) {
    throw new Unsupported("verification needs WebCrypto: use Node.js 20, or a page from HTTPS or localhost");
  }
}

async function verifies(
  algorithm: Algorithm,
  key: Bytes,
  signature: Bytes,
  message: Bytes,
): Promise<boolean> {
  if (signature.length !== 2 * SCALAR_SIZE_BYTES) return false;
  try {
    const imported = await crypto.subtle.importKey("raw", key, algorithm, false, ["verify"]);
    return await crypto.subtle.verify(algorithm, imported, signature, message);
  } catch (cause) {
    if ((cause as Error).name === "DataError") return false; // The key is no point of the curve.
    throw new Unsupported(`this runtime cannot check ${algorithm.name} signatures: upgrade it`, { cause });
  }
}

export function verifiesEd25519(key: Bytes, signature: Bytes, message: Bytes): Promise<boolean> {
  return verifies({ name: "Ed25519" }, key, signature, message);
}

/** `signature` is in DER, as passkeys make it. WebCrypto takes two numbers of 32 bytes. */
export async function verifiesEs256(point: Bytes, signature: Bytes, message: Bytes): Promise<boolean> {
  const numbers = decoded(
    "signature",
    () => elements(contentAt(signature, 0, SEQUENCE)),
    "invalid-signature",
  );
  const scalars: Bytes[] = [];
  for (const { tag, content } of numbers) {
    const digits = content.subarray(content[0] === 0 ? 1 : 0);
    const needsZero = (digits[0] ?? 0) >= 0x80;
    if (tag !== INTEGER || needsZero !== (content[0] === 0) || digits.length > SCALAR_SIZE_BYTES)
      return false;
    scalars.push(concat(new Uint8Array(SCALAR_SIZE_BYTES - digits.length), digits));
  }
  return elements(signature).length === 1 && verifies(ES256, point, concat(...scalars), message);
}
