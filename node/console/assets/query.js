// Proves the result of a query complete, and shows the proved rows in place of the node's.

import { Wrong } from "./shown.js";
import { seenSize } from "./trust.js";
import { canonical, parseJson, parseStatement, planQuery, verifyQuery } from "./verify.js";

// `send` is a fetch that throws for a problem.
export async function checkQuery(badge, { checker, cosigners, name, send }, told) {
  const result = badge.closest("#result");
  const [text, parameters] = ["#statement", "#parameters"].map((each) => document.querySelector(each).defaultValue);
  // A form sends line breaks as CRLF, also those in a literal.
  const statement = parseStatement(text.replaceAll("\n", "\r\n"), parseJson(`[${parameters}]`));
  const path = `${badge.dataset.proof}/${statement.table}`;
  const { index: indexName, request } = planQuery(statement, await (await send(`${path}/description`)).json());
  const readSeq = Number(result.dataset.readSeq);
  const floorSeq = Math.max(readSeq, seenSize(name) - 1);
  const response = await send(`${path}/indexes/${encodeURIComponent(indexName)}/proof?${new URLSearchParams({ cosigners })}`, {
    method: "POST",
    headers: { "Content-Type": "application/json" },
    body: JSON.stringify(request),
  });
  const lines = (await response.text()).trimEnd().split("\n").map(parseJson);
  if (lines.at(-1)?.problem) throw new Error(`There is no proof now: ${lines.at(-1).problem.detail}`);
  const [head, ...nodes] = lines;
  const verifier = await checker.accept(head?.root?.checkpoint, told);
  const index = await verifier.index(head, statement.table, indexName);
  const provedSeq = index.checkpoint.size - 1;
  if (provedSeq < floorSeq) throw new Wrong(`the proof is from before block ${floorSeq}, which this browser has seen`);
  const rows = [];
  for await (const row of verifyQuery(statement, index, request, nodes)) rows.push(row);

  const proved = tableOf(rows, result.dataset);
  // The seal, and the block of roots before it, change no rows.
  const writtenSeq = provedSeq - (index.rootSeq === provedSeq - 1 ? 2 : 1);
  if (writtenSeq > readSeq) told(`The ledger has grown since the query ran: the result is that of block ${provedSeq}.`);
  else compare(result, proved, rows.length, !statement.isTotal && rows.length === statement.limit);
  show(result, proved, rows.length, index);
  told(`The root of index ${indexName} is the current one as of block ${provedSeq}.`);
  told("This browser derived the range from the statement, and computed the result on this page from its proof: no row is missing.");
}

// Throws if the node's result contradicts the proved one. Rows that sort alike may be in another order,
// so that a limit may select others.
function compare(result, proved, count, isLimited) {
  const stated = result.querySelector("table");
  const { rowsMax, columnsMax } = result.dataset;
  const isWhole = (table) => !table.querySelector(".cut") && table.rows[0].cells.length < Number(columnsMax);
  const isComparable = !isLimited && count <= Number(rowsMax) && [stated, proved].every(isWhole);
  if (parseInt(result.querySelector("[data-count]").textContent) !== count || (isComparable && contentOf(stated) !== contentOf(proved))) {
    throw new Wrong("the rows on this page are not those that are proved");
  }
}

// The same for tables that differ only in order, and in the spelling of their JSON.
function contentOf(table) {
  const [names, ...rows] = [...table.rows].map((row) => [...row.cells].map((cell) => cell.textContent));
  // HTML does not keep control characters in a name.
  const member = (text, at) => (text ? JSON.stringify([names[at].replace(/[\0-\x1f\ufffd]/g, ""), JSON.parse(text)]) : []);
  return rows.map((row) => row.flatMap(member).sort().join()).sort().join("\n");
}

function tableOf(rows, { rowsMax, columnsMax, charactersMax }) {
  const shown = rows.slice(0, Number(rowsMax));
  const names = [...new Set(shown.flatMap(Object.keys))].slice(0, Number(columnsMax));
  const element = (kind, text) => {
    const textContent = [...text].slice(0, Number(charactersMax)).join("");
    return Object.assign(document.createElement(kind), { textContent, className: textContent === text ? "" : "cut" });
  };
  const table = document.createElement("table");
  table.createTHead().insertRow().append(...names.map((name) => element("th", name || "value")));
  const body = table.createTBody();
  for (const row of shown) {
    const line = body.insertRow();
    for (const name of names) {
      const cell = line.insertCell();
      if (Object.hasOwn(row, name)) cell.append(element("code", typeof row[name] === "bigint" ? String(row[name]) : canonical(row[name])));
    }
  }
  return table;
}

function show(result, table, count, { checkpoint, erased }) {
  const counted = (number, noun) => `${number} ${noun}${number === 1 ? "" : "s"}`;
  result.querySelector("table").replaceWith(table);
  result.querySelector(".scroll").hidden = count === 0;
  result.querySelector("[data-more]").hidden = count <= Number(result.dataset.rowsMax);
  result.querySelector("[data-count]").textContent = counted(count, "row");
  result.querySelector("[data-others]").textContent =
    ` · as of block ${checkpoint.size - 1} · ${counted(erased, "erased document")} in the table${erased ? ", not included" : ""}`;
}
