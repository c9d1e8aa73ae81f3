// Compares the cells of a declared table with a proved document. columns.py makes their text.

import { Wrong } from "./shown.js";

const isObject = (value) => value !== null && typeof value === "object" && !Array.isArray(value);
const isFilled = (value) => value !== null && typeof value === "object" && Object.keys(value).length > 0;

function inside(value, separator) {
  if (Array.isArray(value)) return value.map(nested).join(separator);
  const member = (name) => `${/^[A-Za-z0-9_$]+$/.test(name) ? name : JSON.stringify(name)}: ${nested(value[name])}`;
  return Object.keys(value).sort().map(member).join(separator);
}

function nested(value) {
  if (Array.isArray(value)) return `[${inside(value, ", ")}]`;
  if (isObject(value)) return `{${inside(value, ", ")}}`;
  return typeof value === "string" && /^-?[0-9][0-9.:TZ-]*$/.test(value) ? value : JSON.stringify(value);
}

function textOf(value, type) {
  if (value === undefined) return "";
  if (typeof value === "string") {
    const time = type === "TIMESTAMP" && /^([0-9-]{10})T([0-9:]{8})(\.[0-9]+)Z$/.exec(value);
    return time ? `${time[1]} ${time[2]}${time[3].replace(/\.?0*$/, "")}` : value;
  }
  if (!isFilled(value)) return nested(value);
  if (isObject(value)) return inside(value, "\n");
  if (!isObject(value[0])) return inside(value, ", ");
  return value.map((each) => (isObject(each) && isFilled(each) ? inside(each, ", ") : nested(each))).join("\n");
}

// Throws unless the row shows each member of `data` under its name, or among the other fields.
export function compareCells(row, data) {
  const members = new Map(Object.entries(data));
  const cells = row.querySelectorAll("[data-cell]");
  const compare = (cell, name, text) => {
    const shown = cell?.textContent ?? "";
    const fits = cell?.classList.contains("cut") ? shown !== "" && text.startsWith(shown) : shown === text;
    if (!fits) throw new Wrong(`the text on this page is not the ${name} that is proved`);
  };
  const columns = row.closest("table").querySelectorAll("[data-column]");
  columns.forEach(({ textContent: name, dataset }, place) => {
    compare(cells[place], name, textOf(members.get(name), dataset.column));
    members.delete(name);
  });
  compare(cells[columns.length], "content", members.size ? textOf(Object.fromEntries(members)) : "");
}
