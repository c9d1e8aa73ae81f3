/** Values in responses. No number is rounded, and declared decimals become Decimal. */

import type { Json, JsonObject } from "../format/json.js";
import { type Field, folded } from "../verify/declaration.js";
import { Decimal, isDecimal } from "./decimal.js";
import { isPlainObject, randomId } from "./encoding.js";
import { malformed } from "./errors.js";

/** The name of a type, or such trees by member name or index. "*" is every element of an array. */
export type Types = string | { readonly [member: string]: Types } | null | undefined;

const LONG_NUMBER = /[:,[]\s*-?(?:[\d.]{16}|[\d.]+[eE])/;
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/** Parse a JSON object. A number that a float would round becomes a Decimal. */
export function decode<T>(text: string): T {
  let value: unknown;
  try {
    value = JSON.parse(text);
    if (LONG_NUMBER.test(text)) value = parseExactly(text);
  } catch (cause) {
    throw malformed("the response is not readable as JSON", cause);
  }
  if (!isPlainObject(value)) throw malformed("the response is not a JSON object");
  return value as T;
}

/** In Node.js 20, a reviver does not get a number's digits, so they pass as a marked string. */
function parseExactly(text: string): unknown {
  const mark = randomId();
  const marked = text.replace(STRING_OR_NUMBER, (token) =>
    token.startsWith('"') || fitsFloat(token) ? token : `"${mark}${token}"`,
  );
  return JSON.parse(marked, (_, value: unknown) =>
    typeof value === "string" && value.startsWith(mark) ? new Decimal(value.slice(mark.length)) : value,
  );
}

function fitsFloat(digits: string): boolean {
  const number = Number(digits);
  return (
    Math.abs(number) <= Number.MAX_SAFE_INTEGER &&
    (String(number) === digits || new Decimal(digits).equals(String(number)))
  );
}

/** A copy with Decimal where `types` names it. Times stay strings: Date has no microseconds. */
export function withTypes(value: unknown, types: Types): unknown {
  if (!types) return value;
  if (typeof types === "string") {
    const isScalar = typeof value === "string" || typeof value === "number";
    if (types === "number" && typeof value === "string" && isDecimal(value))
      return fitsFloat(value) ? Number(value) : new Decimal(value);
    return types === "decimal" && isScalar && isDecimal(String(value)) ? new Decimal(String(value)) : value;
  }
  if (Array.isArray(value)) return value.map((each, index) => withTypes(each, typesAt(types, index)));
  if (!isPlainObject(value)) return value;
  return Object.fromEntries(
    Object.entries(value).map(([name, each]) => [
      name,
      Object.hasOwn(types, name) ? withTypes(each, types[name]) : each,
    ]),
  );
}

/** The types of an array's element. */
export function typesAt(types: Types, index: number): Types {
  return types && typeof types === "object" ? types[index in types ? index : "*"] : undefined;
}

/** Parameters in JSON as a receipt has them: a number that a float would round is a text of the type decimal. */
export function exactParameters(text: string, given?: Types): { parameters: Json[]; types?: JsonObject } {
  const [parameters, types] = withoutDecimals(decode<{ all: unknown }>(`{"all":${text}}`).all, given);
  return { parameters: parameters as Json[], ...(types && { types: types as JsonObject }) };
}

function withoutDecimals(value: unknown, given: Types): [unknown, Types] {
  if (value instanceof Decimal) return [String(value), "decimal"];
  if (typeof value !== "object" || value === null) return [value, given];
  const inner = new Map(Object.entries(given ?? {}));
  const members = Object.entries(value).map(
    ([name, each]) => [name, ...withoutDecimals(each, inner.get(name))] as const,
  );
  const typed = members.filter(([, , types]) => types).map(([name, , types]) => [name, types]);
  return [
    Array.isArray(value) ? members.map(([, each]) => each) : Object.fromEntries(members),
    typed.length ? Object.fromEntries(typed) : undefined,
  ];
}

/** The types of a proved declaration, or of one of its fields. Parts that it lacks have those of `today`. */
export function declaredTypes(declared?: Partial<Field> | null, today?: Partial<Field> | null): Types {
  if (!declared) return today && declaredTypes(today);
  const later = today?.type === declared.type ? today : undefined;
  if (declared.items || later?.items) return { "*": declaredTypes(declared.items, later?.items) };
  if (!declared.fields && !later?.fields) return declared.type?.toLowerCase();
  const [own, added] = [fieldsByName(declared), fieldsByName(later)];
  return Object.fromEntries(
    [...new Map([...added, ...own])].map(([name, each]) => [each.name, declaredTypes(each, added.get(name))]),
  );
}

function fieldsByName(declared?: Partial<Field> | null): Map<string, Field> {
  return new Map(declared?.fields?.map((each) => [folded(each.name ?? ""), each]));
}

/** An object of the API with its own members in camel case, and with types in its `data`. */
export function resultOf<T>(served: object, pageTypes?: Types): T {
  const { types = pageTypes, ...members } = served as { types?: Types };
  return Object.fromEntries(
    Object.entries(members).map(([name, value]) => [
      name.replace(/_([a-z])/g, (_, letter: string) => letter.toUpperCase()),
      name === "data" ? withTypes(value, types) : value,
    ]),
  ) as T;
}

export function listOf<T = object>(member: unknown): T[] {
  if (!Array.isArray(member)) throw malformed("the response lacks a list that the API defines");
  return member;
}
