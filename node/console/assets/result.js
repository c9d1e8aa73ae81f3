// The statement and the table of rows on the query page.

import { counted, digitsOf, element, inColumns, jsonText, tableOf } from "./elements.js";

// What the page ran, whatever has been typed since.
export function askedStatement() {
  const [text, parameters] = ["#statement", "#parameters"].map((each) => document.querySelector(each).defaultValue);
  // A form sends line breaks as CRLF, also those in a literal.
  return { text: text.replaceAll("\n", "\r\n"), parameters: `[${parameters}]` };
}

// The same for two lists of verified rows only if they are equal.
export const fingerprint = (rows) => JSON.stringify(rows, (_, value) => (typeof value === "bigint" ? `${value}n` : value));

// Whether the node's result contradicts the proved one. Rows that sort alike may be in another order,
// so that a limit may select others.
export function differs(result, proved, count, isLimited) {
  const stated = result.querySelector("table");
  const { rowsMax } = result.dataset;
  const isWhole = (table) => !table.querySelector(".cut");
  const isComparable = !isLimited && count <= Number(rowsMax) && [stated, proved].every(isWhole);
  return parseInt(result.querySelector("[data-count]").textContent) !== count || (isComparable && contentOf(stated) !== contentOf(proved));
}

// The same for tables that differ only in order, and in the spelling of their JSON.
function contentOf(table) {
  const [names, ...rows] = [...table.rows].map((row) => [...row.cells].map((cell) => cell.textContent));
  // HTML does not keep control characters in a name.
  const member = (text, at) => (text ? JSON.stringify([names[at].replace(/[\0-\x1f\ufffd]/g, ""), JSON.parse(text)]) : []);
  return rows.map((row) => row.flatMap(member).sort().join()).sort().join("\n");
}

export function rowsTable(rows, columns, typesOf, result) {
  const { rowsMax, charactersMax } = result.dataset;
  const { names, values } = inColumns(rows.slice(0, Number(rowsMax)), columns, typesOf);
  // A column that the statement names stays, although no row has it.
  const [headings, ...stated] = [...result.querySelector("table").rows].map((row) => [...row.cells].map((cell) => cell.textContent));
  headings.forEach((name, at) => {
    if (!names.includes(name) && !names.includes("") && stated.every((row) => !row[at])) names.splice(at, 0, name);
  });
  const shortened = (kind, text) => {
    const beginning = [...text].slice(0, Number(charactersMax)).join("");
    return element(kind, beginning, beginning === text ? "" : "cut");
  };
  const cell = ([value, type]) => {
    const digits = digitsOf(value, type);
    return { content: shortened("code", digits ?? jsonText(value, type)), isNumber: digits !== undefined };
  };
  const cells = values.map((row) => names.map((name) => row.has(name) && cell(row.get(name))));
  return tableOf(names.map((name) => shortened("span", name || "value")), cells);
}

export function showRows(result, table, count) {
  result.querySelector("table").replaceWith(table);
  result.querySelector(".scroll").hidden = count === 0;
  result.querySelector("[data-more]").hidden = count <= Number(result.dataset.rowsMax);
  result.querySelector("[data-count]").textContent = counted(count, "row");
}

export function showBlock(result, seq, erased) {
  result.querySelector("[data-others]").textContent =
    ` · as of block ${seq} · ${counted(erased, "erased document")} in the tables read${erased ? ", not included" : ""}`;
}
