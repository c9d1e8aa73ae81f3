// Proves the result of a query complete, or has it cosigned, and shows the verified rows in place of the node's.

import { counted, digitsOf, element, inColumns, jsonText, tableOf } from "./elements.js";
import { save } from "./receipts.js";
import { Wrong } from "./shown.js";
import { seenSize } from "./trust.js";
import { declaredTypes, exactParameters, parseJson, parseStatement, planQuery, rowField, typesAt, verifyQuery } from "./verify.js";

// `context.send` is a fetch that throws for a problem, and `context.check` runs the check of a badge.
export async function checkQuery(badge, context, told) {
  const result = badge.closest("#result");
  const [text, parameters] = ["#statement", "#parameters"].map((each) => document.querySelector(each).defaultValue);
  // A form sends line breaks as CRLF, also those in a literal.
  const asked = { text: text.replaceAll("\n", "\r\n"), parameters: `[${parameters}]` };
  try {
    await checkComplete(badge, result, asked, context, told);
  } finally {
    offerCosigned(result, asked, context);
  }
}

// --- cosigned answers ---------------------------------------------------------------------------

// Replicas run the statement again, so they are asked only after a click.
function offerCosigned(result, asked, context) {
  const place = result.querySelector("#cosigned");
  const [verify, download] = place.querySelectorAll("button");
  const badge = element("details", element("summary"), "badge");
  let answer;
  const cosign = async () => {
    verify.disabled = download.disabled = true;
    badge.dataset.state = "checking";
    badge.firstChild.textContent = "Checking";
    place.prepend(badge);
    await context.check(badge, async (told) => {
      answer = await checkCosigned(badge, result, asked, context, told);
    });
    badge.firstChild.textContent = answer ? `Cosigned by ${answer.signers.length} of ${counted(answer.replicas, "replica")}` : "Not cosigned";
    if (!answer) badge.open = true;
    verify.hidden = Boolean(answer);
    verify.disabled = download.disabled = false;
  };
  verify.addEventListener("click", cosign);
  download.addEventListener("click", async () => {
    if (!answer) await cosign();
    if (answer) save(answer.receipt);
  });
  place.hidden = false;
}

async function checkCosigned(badge, result, { text, parameters }, { checker, cosigners, name, send }, told) {
  const { asOf, asOfSeq, readSeq, cosignedPath } = result.dataset;
  const question = { statement: text, ...exactParameters(parameters) };
  const moment = asOf ? { at: asOf } : asOfSeq ? { seq: Number(asOfSeq) } : undefined;
  const floorSeq = Math.max(Number(readSeq), seenSize(name) - 1);
  const query = { cosigners, signers: checker.signers(), ...(asOf && { as_of: asOf }), ...(asOfSeq && { as_of_seq: asOfSeq }) };
  const seconds = document.querySelector("#timeout").defaultValue;
  if (seconds) query.timeout_s = Number(seconds);
  const answer = await checker.answer(parseJson(await post(send, cosignedPath, query, question)), { ...question, moment }, told);
  checkRecent(answer.checkpoint, floorSeq);

  const { rows, columns, row_types: rowTypes, warnings, read_seq: seq, erased } = answer.receipt;
  const table = rowsTable(rows, columns, (at) => typesAt(rowTypes, at), result.dataset);
  if (differs(result, table, rows.length, false)) {
    // The ledger may have grown, and a limit without an order may select other rows.
    told("The cosigned rows differ from those that were shown before, and have replaced them.");
    result.querySelector("[data-query]").hidden = true;
    badge.open = true;
  }
  show(result, table, rows.length, seq, erased);
  const warning = (each) => element("div", [element("strong", "Warning"), element("pre", each)], "problem");
  result.querySelector("[data-warnings]").replaceChildren(...warnings.map(warning));
  return answer;
}

async function post(send, path, query, body) {
  const options = { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) };
  return (await send(`${path}?${new URLSearchParams(query)}`, options)).text();
}

function checkRecent({ size }, floorSeq) {
  if (size <= floorSeq) throw new Wrong(`the proof is from before block ${floorSeq}, which this browser has seen`);
}

// --- range proofs -------------------------------------------------------------------------------

async function checkComplete(badge, result, { text, parameters }, { checker, cosigners, name, send }, told) {
  if (result.dataset.asOf || result.dataset.asOfSeq) throw new Error("an index proves only the present: verify the result as cosigned");
  const statement = parseStatement(text, parseJson(parameters));
  const path = `${badge.dataset.proof}/${statement.table}`;
  const { index: indexName, request } = planQuery(statement, await (await send(`${path}/description`)).json());
  const readSeq = Number(result.dataset.readSeq);
  const floorSeq = Math.max(readSeq, seenSize(name) - 1);
  const proof = await post(send, `${path}/indexes/${encodeURIComponent(indexName)}/proof`, { cosigners }, request);
  const lines = proof.trimEnd().split("\n").map(parseJson);
  if (lines.at(-1)?.problem) throw new Error(`There is no proof now: ${lines.at(-1).problem.detail}`);
  const [head, ...nodes] = lines;
  const verifier = await checker.accept(head?.root?.checkpoint, told);
  const index = await verifier.index(head, statement.table, indexName);
  const provedSeq = index.checkpoint.size - 1;
  checkRecent(index.checkpoint, floorSeq);
  const rows = [];
  for await (const row of verifyQuery(statement, index, request, nodes)) rows.push(row);

  const types = declaredTypes(rowField(statement, index.document));
  const proved = rowsTable(rows, [], () => types, result.dataset);
  // The seal, and the block of roots before it, change no rows.
  const writtenSeq = provedSeq - (index.rootSeq === provedSeq - 1 ? 2 : 1);
  if (writtenSeq > readSeq) told(`The ledger has grown since the query ran: the result is that of block ${provedSeq}.`);
  else if (differs(result, proved, rows.length, !statement.isTotal && rows.length === statement.limit)) {
    throw new Wrong("the rows on this page are not those that are proved");
  }
  show(result, proved, rows.length, provedSeq, index.erased);
  told(`The root of index ${indexName} is the current one as of block ${provedSeq}.`);
  told("This browser derived the range from the statement, and computed the result on this page from its proof: no row is missing.");
}

// --- the table of rows --------------------------------------------------------------------------

// Whether the node's result contradicts the proved one. Rows that sort alike may be in another order,
// so that a limit may select others.
function differs(result, proved, count, isLimited) {
  const stated = result.querySelector("table");
  const { rowsMax, columnsMax } = result.dataset;
  const isWhole = (table) => !table.querySelector(".cut") && table.rows[0].cells.length < Number(columnsMax);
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

function rowsTable(rows, columns, typesOf, { rowsMax, columnsMax, charactersMax }) {
  const { names: all, values } = inColumns(rows.slice(0, Number(rowsMax)), columns, typesOf);
  const names = all.slice(0, Number(columnsMax));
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

function show(result, table, count, seq, erased) {
  result.querySelector("table").replaceWith(table);
  result.querySelector(".scroll").hidden = count === 0;
  result.querySelector("[data-more]").hidden = count <= Number(result.dataset.rowsMax);
  result.querySelector("[data-count]").textContent = counted(count, "row");
  result.querySelector("[data-others]").textContent =
    ` · as of block ${seq} · ${counted(erased, "erased document")} in the tables read${erased ? ", not included" : ""}`;
}
