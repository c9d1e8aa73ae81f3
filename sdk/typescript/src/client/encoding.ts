/** Values in requests. What JSON.stringify would drop or change is refused. */

import { toHex, utf8 } from "../format/bytes.js";
import { isDocumentKey, isName } from "../format/names.js";
import { Decimal } from "./decimal.js";
import { invalid } from "./errors.js";

const DEPTH_MAX = 80;
const CONTEXT_SIZE_BYTES_MAX = 2_048;
const IDEMPOTENCY_KEY_LIFE_MS = 30 * 86_400_000;

/** A value as JSON. `path` is its name in errors. */
export function encode(value: unknown, path: string, depth = 0): string {
  if (depth > DEPTH_MAX) throw invalid(`${path.slice(0, 80)} is nested too deeply, or contains itself`);
  if (value === null || typeof value === "boolean" || typeof value === "bigint") return String(value);
  if (typeof value === "string") return JSON.stringify(wellFormed(value, path));
  if (typeof value === "number") {
    if (Math.abs(value) <= Number.MAX_SAFE_INTEGER) return String(value);
    throw invalid(`${path} is ${value}, not a number within ±(2^53-1): send a Decimal, a string or null`);
  }
  if (typeof value !== "object")
    throw invalid(`${path} has the type ${typeof value}: send null, or leave it out`);
  if (value instanceof Decimal) return `"${value}"`;
  if (value instanceof Date) return `"${timeText(value, path)}"`;
  if (Array.isArray(value)) {
    return `[${Array.from(value, (each, index) => encode(each, `${path}[${index}]`, depth + 1)).join()}]`;
  }
  if (!isPlainObject(value)) {
    throw invalid(
      `${path} has the class ${value.constructor?.name}: send a plain object, an array or a string`,
    );
  }
  if ("steleDecimal" in value) {
    throw invalid(`${path} is a Decimal that has lost its class, as in structuredClone: send the original`);
  }
  const members = Object.entries(value).map(
    ([name, each]) => `${encode(name, `a name in ${path}`)}:${encode(each, `${path}.${name}`, depth + 1)}`,
  );
  return `{${members.join()}}`;
}

/** A request's body, without its own members that are undefined. */
export function encodeBody(members: object): string {
  const given = Object.entries(members).filter(([, value]) => value !== undefined);
  return `{${given.map(([name, value]) => `${JSON.stringify(name)}:${encode(value, name)}`).join()}}`;
}

/** Also true for an object of another realm, such as a frame or a test's sandbox. */
export function isPlainObject(value: unknown): value is Record<string, unknown> {
  if (typeof value !== "object" || value === null) return false;
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}

/** Refuse a lone surrogate, which fetch would replace with U+FFFD. */
export function wellFormed(text: string, path: string): string {
  if (/\p{Surrogate}/u.test(text)) throw invalid(`${path} is not valid Unicode: it has a lone surrogate`);
  return text;
}

/** A time as the journal has it: UTC with six decimals. */
export function timeText(time: Date | string, path: string): string {
  const text = time instanceof Date ? String(time.toJSON()) : String(time).toUpperCase();
  const [, local, fraction = "", zone] =
    /^(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d{1,6}))?(Z|[+-]\d\d:\d\d)$/.exec(text) ?? [];
  const utc: string | null = new Date(`${local}${zone}`).toJSON();
  // Date would turn 30 February into a day in March.
  if (utc === null || new Date(`${local}Z`).toJSON() !== `${local}.000Z`) {
    throw invalid(`${path} is not a time such as 2026-03-29T09:00:00.000000Z`);
  }
  return `${utc.slice(0, -4)}${fraction.padEnd(6, "0")}Z`;
}

export function tablePath(table: string): string {
  if (typeof table === "string" && isName(table)) return `/tables/${table}`;
  throw invalid("a table name has 1 to 128 characters A-Z a-z 0-9 _ -, and does not begin with -");
}

export function documentPath(table: string, key: string): string {
  // The node cannot check this: fetch resolves "." and ".." as path segments.
  if (typeof key !== "string" || !isDocumentKey(key)) {
    throw invalid(
      'a key is a string of 1 to 512 bytes of UTF-8 without control characters or "/", and not "." or ".."',
    );
  }
  return `${tablePath(table)}/documents/${encodeURIComponent(key)}`;
}

export function checkCount(value: number, name: string): number {
  if (Number.isSafeInteger(value) && value >= 0) return value;
  throw invalid(`${name} must be a whole number from 0, not ${value}`);
}

/** The given key, or a random one that expires. */
export function idempotencyKeyOf(given: string | undefined): string {
  if (given === undefined) {
    return `expires-${new Date(Date.now() + IDEMPOTENCY_KEY_LIFE_MS).toISOString().slice(0, 10)}-${randomId()}`;
  }
  if (typeof given === "string" && /^[!-~]{1,255}$/.test(given)) return given;
  throw invalid(
    "an idempotency key has 1 to 255 visible ASCII characters: pass other text through encodeURIComponent",
  );
}

/** Pages without HTTPS lack crypto.randomUUID. */
export function randomId(): string {
  return toHex(crypto.getRandomValues(new Uint8Array(16)));
}

/** A context as ASCII, for its header. */
export function contextHeader(context: object): string {
  const text = encode(context, "context");
  if (!isPlainObject(context) || utf8(text).length > CONTEXT_SIZE_BYTES_MAX) {
    throw invalid(`a context is an object of at most ${CONTEXT_SIZE_BYTES_MAX} bytes`);
  }
  return text.replace(/[^ -~]/g, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** Refuse unknown options: in JavaScript, a misspelt `ifVersion` or `trust` would go unnoticed. */
export function checkOptions<T extends object>(options: T, ...names: (keyof T & string)[]): void {
  const known = [...names, "signal", "timeoutMs"];
  if (!isPlainObject(options)) throw invalid(`options are an object with any of ${known.join(", ")}`);
  const unknown = Object.keys(options).find((name) => !known.includes(name));
  if (unknown !== undefined) throw invalid(`unknown option ${unknown}: there are ${known.join(", ")}`);
}
