// Values as pages show them, and the errors for a page that differs from what is proved.

import { VerificationError, canonical } from "./verify.js";

export class Wrong extends VerificationError {
  constructor(message) {
    super("mismatch", message);
  }
}

// The page differs from the ledger because of a later change, which is proved.
export class Changed extends Error {}

// Canonical JSON; undefined for a missing value.
export const jsonOf = (value) => (value === undefined ? undefined : canonical(value));

// The same with a line for each member, as pages show it.
export function laidOut(value, margin = "\n") {
  if (value === null || typeof value !== "object") return JSON.stringify(value);
  const inner = `${margin}  `;
  const isList = Array.isArray(value);
  const lines = isList
    ? value.map((each) => laidOut(each, inner))
    : Object.keys(value).sort().map((name) => `${JSON.stringify(name)}: ${laidOut(value[name], inner)}`);
  const [begin, end] = isList ? "[]" : "{}";
  return lines.length ? `${begin}${inner}${lines.join(`,${inner}`)}${margin}${end}` : begin + end;
}
