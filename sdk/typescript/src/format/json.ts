/** JSON that all readers understand alike (RFC 7493), and its canonical form (RFC 8785). */

import { wellFormed } from "./bytes.js";
import { FormatError } from "./errors.js";

export type Json = null | boolean | number | string | Json[] | JsonObject;
export type JsonObject = { [name: string]: Json };

const DOCUMENT_DEPTH_MAX = 64;
/** Responses and receipts wrap documents in further levels. */
const TEXT_DEPTH_MAX = 256;
/** JavaScript writes smaller numbers without an exponent, so that they read as integers. */
const EXPONENT_FROM = 1e21;

const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** Whether the value is a plain object, of any realm. */
export function isObject(value: unknown): value is Record<string, unknown> {
  if (typeof value !== "object" || value === null) return false;
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}

/** As JSON.parse, but refuses repeated members, lone surrogates, and numbers that it would round. */
export function parseJson(input: string | Uint8Array): Json {
  let text: string;
  let value: Json;
  try {
    text = typeof input === "string" ? input : decoder.decode(input);
    value = JSON.parse(text);
  } catch (cause) {
    throw new FormatError("the text is not JSON in UTF-8", { cause });
  }
  checkTokens(text);
  return value;
}

/** Scans valid JSON for what JSON.parse accepts silently. */
function checkTokens(text: string): void {
  const tokens = /["{}[\]:]|\d[\d.eE+-]*/g;
  const open: Set<string>[] = [];
  let string = "";
  for (let found = tokens.exec(text); found; found = tokens.exec(text)) {
    const [token] = found;
    if (token === '"') {
      let end = tokens.lastIndex;
      while (text[end] !== '"') end += text[end] === "\\" ? 2 : 1;
      tokens.lastIndex = end + 1;
      string = wellFormed(JSON.parse(text.slice(found.index, end + 1)));
    } else if (token === ":") {
      if (open.at(-1)?.has(string))
        throw new FormatError(`member ${JSON.stringify(string.slice(0, 64))} is repeated`);
      open.at(-1)?.add(string);
    } else if (token === "{" || token === "[") {
      if (open.push(new Set()) > TEXT_DEPTH_MAX)
        throw new FormatError(`JSON is nested deeper than ${TEXT_DEPTH_MAX} levels`);
    } else if (token === "}" || token === "]") {
      open.pop();
    } else if (significantDigits(token) !== significantDigits(String(Number(token)))) {
      throw new FormatError(`the number ${token.slice(0, 64)} would be rounded`);
    }
  }
}

function significantDigits(number: string): string | undefined {
  return /[1-9](?:\d*[1-9])?/.exec(number.replace(/\.|e.*/gi, ""))?.[0];
}

/** The canonical text of a value. Throws FormatError for a value that JSON cannot hold exactly. */
export function canonical(value: unknown): string {
  return write(value, 1);
}

function write(value: unknown, depth: number): string {
  if (value === null || typeof value === "boolean") return String(value);
  if (typeof value === "string") return JSON.stringify(wellFormed(value));
  if (typeof value === "number") {
    const size = Math.abs(value);
    if (size <= Number.MAX_SAFE_INTEGER || (size >= EXPONENT_FROM && size < Infinity)) return String(value);
    throw new FormatError(`the number ${value} has no exact JSON form; send it as text`);
  }
  if (depth > DOCUMENT_DEPTH_MAX)
    throw new FormatError(`JSON is nested deeper than ${DOCUMENT_DEPTH_MAX} levels`);
  if (Array.isArray(value)) return `[${Array.from(value, (each) => write(each, depth + 1)).join(",")}]`;
  if (!isObject(value)) throw new FormatError(`${Object.prototype.toString.call(value)} has no JSON form`);
  const names = Object.keys(value).sort();
  return `{${names.map((name) => `${write(name, depth)}:${write(value[name], depth + 1)}`).join(",")}}`;
}
