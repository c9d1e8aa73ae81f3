// Elements for untrusted text, and for the values of a query's rows.

import { isObject, typesAt } from "./verify.js";

// Characters that a screen hides, or that change the order of others. Emoji and some scripts need joiners.
const DECEPTIVE = /((?![\n\u200c\u200d\ufe00-\ufe0f])[\p{Cc}\p{Default_Ignorable_Code_Point}\p{Zl}\p{Zp}])/u;

export const counted = (number, noun) => `${number} ${noun}${number === 1 ? "" : "s"}`;

export const sentence = (text) => text.charAt(0).toUpperCase() + text.slice(1) + (text.endsWith(".") ? "" : ".");

// Strings among the children stay text, and show the code of each deceptive character.
export function element(kind, children = [], className = "") {
  const made = Object.assign(document.createElement(kind), className && { className });
  for (const child of [children].flat()) {
    const parts = typeof child === "string" ? child.split(DECEPTIVE) : [child];
    parts.forEach((part, at) => made.append(at % 2 ? withCode(part) : part));
  }
  return made;
}

function withCode(character) {
  const made = Object.assign(document.createElement("span"), { className: "character", textContent: character });
  made.dataset.code = character.replace(/[^]/g, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`);
  return made;
}

// The digits of a number, or undefined for another value. JSON has decimals as strings.
export function digitsOf(value, type) {
  const isNumber = ["number", "bigint"].includes(typeof value) || (typeof value === "string" && ["decimal", "number"].includes(type));
  return isNumber ? String(value) : undefined;
}

// JSON on one line. A receipt has fractions as strings of the type `number`.
export function jsonText(value, types) {
  if (Array.isArray(value)) return `[${value.map((each, at) => jsonText(each, typesAt(types, at))).join()}]`;
  if (isObject(value)) return `{${Object.keys(value).sort().map((name) => `${JSON.stringify(name)}:${jsonText(value[name], types?.[name])}`).join()}}`;
  return types === "number" && typeof value === "string" ? value : JSON.stringify(value);
}

// The names of the columns, and for each row a map from name to value and type. A row that is no object has the name "".
export function inColumns(rows, columns, typesOf) {
  const values = rows.map((row, at) => {
    const [members, types] = isObject(row) ? [row, typesOf(at)] : [{ "": row }, { "": typesOf(at) }];
    return new Map(Object.entries(members).map(([name, value]) => [name, [value, types?.[name]]]));
  });
  return { names: [...new Set([...columns, ...values.flatMap((row) => [...row.keys()])])], values };
}

// A table of cells, each `{ content, isNumber }` or false. Numbers and their headings are aligned right.
export function tableOf(headings, rows) {
  const heading = (content, at) => element("th", content, rows.some((row) => row[at].isNumber) ? "number" : "");
  const cell = (each) => element("td", each ? each.content : [], each.isNumber ? "number" : "");
  const body = element("tbody", rows.map((row) => element("tr", row.map(cell))));
  return element("table", [element("thead", element("tr", headings.map(heading))), body]);
}
