/** Naming rules for ledgers, tables, indexes and documents. */

import { utf8 } from "./bytes.js";

const DOCUMENT_KEY_SIZE_BYTES_MAX = 512;

export function isName(text: string): boolean {
  return /^\w[\w-]{0,127}$/.test(text);
}

export function isLedgerName(text: string): boolean {
  return isName(text) || ["$system", "$access", "$timestamps"].includes(text);
}

export function isDocumentKey(text: string): boolean {
  return (
    !/^\.{0,2}$|[\p{Control}\p{Surrogate}/]/u.test(text) && utf8(text).length <= DOCUMENT_KEY_SIZE_BYTES_MAX
  );
}
