/** Index keys: values as bytes that sort as the values do. They are in hex here, which sorts alike. */

import { toHex, utf8 } from "./bytes.js";
import type { Digits } from "./values.js";

/** A bigint is an instant, as from `instantOf`. Null also stands for a missing value. */
export type KeyValue = null | boolean | number | string | bigint | Digits;

/** The keys with low <= key < high. An empty bound is none. */
export interface IndexRange {
  low: string;
  high: string;
}

export type Operator = "=" | "<" | "<=" | ">" | ">=";

const EXPONENT_MAX = 127;
const INSTANT_SIZE_BYTES = 9;

/** An integer in big-endian two's complement. */
export function integerHex(value: bigint | number, sizeBytes: number): string {
  return BigInt.asUintN(8 * sizeBytes, BigInt(value))
    .toString(16)
    .padStart(2 * sizeBytes, "0");
}

export function encodeKey(value: KeyValue): string {
  if (value === null) return "70";
  switch (typeof value) {
    case "boolean":
      return value ? "11" : "10";
    case "number":
      return `20${floatKey(value)}`;
    case "bigint":
      return `30${integerHex(value, INSTANT_SIZE_BYTES)}`;
    case "string":
      return `40${toHex(utf8(value.replaceAll("\x01", "\x01\x02").replaceAll("\x00", "\x01\x01")))}00`;
    default:
      return decimalKey(value);
  }
}

/** Floats sort like their bits with the sign flipped or, if negative, all bits. */
function floatKey(value: number): string {
  const view = new DataView(new ArrayBuffer(8));
  view.setFloat64(0, value === 0 ? 0 : value);
  const bits = view.getBigUint64(0);
  return integerHex(value < 0 ? ~bits : bits | (1n << 63n), 8);
}

function decimalKey({ isNegative, digits, exponent }: Digits): string {
  if (!digits) return "22";
  const biased = Math.max(0, Math.min(exponent, EXPONENT_MAX) + EXPONENT_MAX);
  const size = Uint8Array.of(biased, ...utf8(digits), 0);
  return isNegative ? `21${toHex(size.map((byte) => ~byte))}` : `23${toHex(size)}`;
}

/** The first key after all that begin with `start`. */
export function endOf(start: string): string {
  let stem = start;
  while (stem.endsWith("ff")) stem = stem.slice(0, -2);
  return stem && stem.slice(0, -2) + integerHex(Number.parseInt(stem.slice(-2), 16) + 1, 1);
}

/** The keys of the values that compare so with `value`, and have its type. */
export function compared(operator: Operator, value: NonNullable<KeyValue>): IndexRange {
  const key = encodeKey(value);
  const code = key.slice(0, 2);
  const [first, last] =
    typeof value === "boolean" ? ["10", "11"] : typeof value === "object" ? ["21", "23"] : [code, code];
  return {
    low: operator.startsWith("<") ? first : operator === ">" ? endOf(key) : key,
    high: operator.startsWith(">") ? endOf(last) : operator === "<" ? key : endOf(key),
  };
}
