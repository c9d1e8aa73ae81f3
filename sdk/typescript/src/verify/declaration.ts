/** The declared fields of a table, and their values in documents. */

import type { KeyValue } from "../format/index-keys.js";
import { isObject, type Json } from "../format/json.js";
import { decimalText, digitsOf, instantOf, unitsOf, utcText } from "../format/values.js";
import { count, flag, list, object, oneOf, optional, type Shape, struct, text } from "./shape.js";

const PRECISION_MAX = 38;

const Type = oneOf("STRING", "INT", "FLOAT", "BOOL", "DECIMAL", "DATE", "TIMESTAMP", "OBJECT", "ARRAY");

export interface Field {
  type: ReturnType<typeof Type>;
  name?: string | undefined;
  precision?: number | undefined;
  scale?: number | undefined;
  fields?: Field[] | undefined;
  items?: Field | undefined;
  subtype?: string | undefined;
}

const nestedField: Shape<Field> = (value, where) => Field(value, where);
const Field = struct({
  type: Type,
  name: optional(text),
  not_null: optional(flag),
  precision: optional(count),
  scale: optional(count),
  fields: optional(list(nestedField)),
  items: optional(nestedField),
  subtype: optional(text),
  length: optional(count),
  digits: optional(count),
  default: optional(text),
});

export const Declaration = struct({
  fields: optional(list(Field)),
  checks: optional(list(object)),
  closed: optional(flag),
  primary_key: optional(list(text)),
  references: optional(list(object)),
});

/** A name in a path. Unless it is exact, the case of A to Z is ignored. */
export interface Step {
  name: string;
  isExact: boolean;
}

export function folded(name: string): string {
  return name.replace(/[A-Z]+/g, (capitals) => capitals.toLowerCase());
}

export function isNamed(step: Step, name: string): boolean {
  return step.isExact ? step.name === name : folded(step.name) === folded(name);
}

/** The path of an indexed field, such as `address.city` or `"a.b".c`. */
export function parsePath(path: string): Step[] {
  return Array.from(path.matchAll(/"((?:[^"]|"")+)"|[^".]+/g), ([plain, quoted]) => ({
    name: quoted?.replaceAll('""', '"') ?? plain,
    isExact: false,
  }));
}

export function fieldAt(document: Field, path: readonly Step[]): Field | undefined {
  let found: Field | undefined = document;
  for (const step of path) found = found?.fields?.find((each) => isNamed(step, each.name ?? ""));
  return found;
}

/** Undefined if it is missing. Of several names in other cases, the first in canonical order counts. */
export function valueAt(document: Json, path: readonly Step[]): Json | undefined {
  let found: Json | undefined = document;
  for (const step of path) {
    if (!isObject(found)) return undefined;
    const names: string[] = Object.hasOwn(found, step.name) ? [step.name] : Object.keys(found).sort();
    const name: string | undefined = names.find((each) => isNamed(step, each));
    found = name === undefined ? undefined : found[name];
  }
  return found;
}

/** The value of an INT or DECIMAL in its smallest units; undefined if it does not fit. */
export function amountOf({ type, precision = 0, scale = 0 }: Field, value: unknown): bigint | undefined {
  if (type === "DECIMAL") return unitsOf(value, Math.min(precision, PRECISION_MAX), scale);
  return type === "INT" && Number.isSafeInteger(value) ? BigInt(value as number) : undefined;
}

/** A value as the keys of a field have it; undefined for one of another type. */
export function keyValue({ type }: Field, value: unknown): NonNullable<KeyValue> | undefined {
  if (type === "DECIMAL") return digitsOf(value);
  if (type === "DATE" || type === "TIMESTAMP") return instantOf(value);
  if (type === "INT" || type === "FLOAT") return typeof value === "number" ? value : undefined;
  if (type === "STRING") return typeof value === "string" ? value : undefined;
  return type === "BOOL" && typeof value === "boolean" ? value : undefined;
}

/** A value as queries return it. A document from before the declaration may have 1.5 for "1.50". */
export function inDeclaredForm(field: Field | undefined, value: Json): Json {
  if (!field) return value;
  if (Array.isArray(value)) return value.map((each) => inDeclaredForm(field.items, each));
  if (isObject(value)) {
    const members = new Map(field.fields?.map((each) => [each.name, each]));
    return Object.fromEntries(
      Object.entries(value).map(([name, each]) => [name, inDeclaredForm(members.get(name), each)]),
    );
  }
  if (field.type === "TIMESTAMP") return utcText(value) ?? value;
  const units = field.type === "DECIMAL" ? amountOf(field, value) : undefined;
  return units === undefined ? value : decimalText(units, field.scale ?? 0);
}
