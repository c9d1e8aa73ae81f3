/** Exact decimals and times, as declared fields hold them. Readers return undefined for other values. */

const NUMBER_LENGTH_MAX = 400;
const NUMBER = /^([+-]?)(?=\.?\d)(\d*)(?:\.(\d*))?(?:[eE]([+-]?\d{1,9}))?$/;
const TIME = /^(\d{4}-\d\d-\d\d)[T ](\d\d:\d\d:\d\d)(?:\.(\d{1,6})0{0,26})?(Z|[+-]\d\d:\d\d)$/i;
/** From the day before 0001-01-01 to 1970-01-01. */
const EPOCH_MS = 719_163 * 86_400_000;

/** A decimal's significant digits, of which zero has none, and the power of ten of the first. */
export interface Digits {
  isNegative: boolean;
  digits: string;
  exponent: number;
}

/** Reads a text or a number. A float stands for its shortest digits. */
export function digitsOf(value: unknown): Digits | undefined {
  const text = typeof value === "number" ? String(value) : value;
  const parts = typeof text === "string" && text.length <= NUMBER_LENGTH_MAX && NUMBER.exec(text);
  if (!parts) return undefined;
  const [, sign, whole, fraction = "", power = 0] = parts;
  const all = `${whole}${fraction}`.replace(/^0+/, "");
  const exponent = all.length - 1 - fraction.length + Number(power);
  return { isNegative: sign === "-", digits: all.replace(/0+$/, ""), exponent };
}

/** A value of DECIMAL(precision, scale) in its smallest units. Nothing is rounded. */
export function unitsOf(value: unknown, precision: number, scale: number): bigint | undefined {
  const found = digitsOf(value);
  if (!found?.digits) return found && 0n;
  const length = found.exponent + 1 + scale;
  if (length > precision || length < found.digits.length) return undefined;
  return BigInt(found.digits.padEnd(length, "0")) * (found.isNegative ? -1n : 1n);
}

export function decimalText(units: bigint, scale: number): string {
  if (scale <= 0) return String(units * 10n ** BigInt(-scale));
  const digits = String(units < 0n ? -units : units).padStart(scale + 1, "0");
  return `${units < 0n ? "-" : ""}${digits.slice(0, -scale)}.${digits.slice(-scale)}`;
}

/** A time of RFC 3339 in UTC with six decimals. */
export function utcText(value: unknown): string | undefined {
  const [, day, clock, fraction = "", zone = ""] = (typeof value === "string" && TIME.exec(value)) || [];
  const local = `${day}T${clock}`;
  const utc = String(new Date(local + zone.toUpperCase()).toJSON());
  // Date would turn 30 February into a day in March.
  if (new Date(`${local}Z`).toJSON() !== `${local}.000Z`) return undefined;
  if (![local, utc].every((each) => /^(?!0000)\d{4}/.test(each))) return undefined;
  return `${utc.slice(0, -4)}${fraction.padEnd(6, "0")}Z`;
}

/** A time, or the beginning of a date in UTC, in nanoseconds from the day before 0001-01-01. */
export function instantOf(value: unknown): bigint | undefined {
  const utc = typeof value === "string" && (utcText(value) ?? utcText(`${value}T00:00:00Z`));
  if (!utc) return undefined;
  const wholeMs = Date.parse(`${utc.slice(0, 19)}Z`) + EPOCH_MS;
  return BigInt(wholeMs) * 1_000_000n + BigInt(utc.slice(20, 26)) * 1_000n;
}
