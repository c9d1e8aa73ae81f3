/** Reads the nesting of ASN.1 DER, for signatures of passkeys and for timestamps. */

import { type Bytes, toBigInt } from "./bytes.js";
import { FormatError } from "./errors.js";

export const INTEGER = 0x02;
export const OCTET_STRING = 0x04;
export const SEQUENCE = 0x30;
export const EXPLICIT_0 = 0xa0;

const LONG_FORM = 0x80;

export interface Element {
  tag: number;
  content: Bytes;
}

/** The consecutive elements that fill the bytes. */
export function elements(bytes: Bytes): Element[] {
  const found: Element[] = [];
  for (let rest = bytes; rest.length; ) {
    const [tag = 0, first = 0, second] = rest;
    const isLong = first >= LONG_FORM;
    const start = 2 + (isLong ? first - LONG_FORM : 0);
    const size = isLong ? Number(toBigInt(rest.subarray(2, start))) : first;
    if (start + size > rest.length || (isLong && (size < LONG_FORM || second === 0))) {
      throw new FormatError("an element of DER has a wrong length");
    }
    found.push({ tag, content: rest.subarray(start, start + size) });
    rest = rest.subarray(start + size);
  }
  return found;
}

/** The content of the element at `index`, which must have this tag. */
export function contentAt(bytes: Bytes, index: number, tag: number): Bytes {
  const element = elements(bytes)[index];
  if (element?.tag !== tag) throw new FormatError(`element ${index} of DER lacks the tag ${tag}`);
  return element.content;
}
