// Proves the result of a query complete, and shows the verified rows in place of the node's.

import { checkRecent, checkTableStands } from "./changes.js";
import { offerCosigned } from "./cosigned.js";
import { ask, send } from "./requests.js";
import { askedStatement, differs, fingerprint, rowsTable, showBlock, showRows } from "./result.js";
import { Changed, Wrong } from "./shown.js";
import { declaredTypes, isRefusal, parseJson, parseStatement, planQuery, rowField, verifyQuery } from "./verify.js";

const CHANGED = "the result has changed since the query ran: run it again";

// The fingerprint of the rows that an earlier check has proved and shown.
let shown;

export async function checkQuery(element, context, told) {
  const result = element.closest("#result");
  Object.assign(context.badge.labels, { proved: "Proved complete", unknown: "Not proved complete" });
  try {
    await checkComplete(result, context, told);
  } catch (error) {
    // Asking again is of no use for a query that no index proves.
    if (error.name === "NotProvable" && shown === undefined) context.badge.isFinal = true;
    throw error;
  } finally {
    offerCosigned(result);
  }
}

async function checkComplete(result, context, told) {
  if (result.dataset.asOf || result.dataset.asOfSeq) throw new Error("an index proves only the present: verify the result as cosigned");
  const { text, parameters } = askedStatement();
  const statement = parseStatement(text, parseJson(parameters));
  const { rows, index, indexName } = await provedRows(statement, context, told).catch(async (error) => {
    const wasProvable = shown !== undefined || error.name !== "NotProvable";
    if (wasProvable && !isRefusal(error)) await checkTableStands(context, statement.table, context.readSeq);
    throw error;
  });
  const provedSeq = index.checkpoint.size - 1;
  if (shown === undefined) {
    const types = declaredTypes(rowField(statement, index.document));
    const table = rowsTable(rows, [], () => types, result);
    if (differs(result, table, rows.length, !statement.isTotal && rows.length === statement.limit)) {
      // The seal, and the block of roots before it, change no rows.
      const writtenSeq = provedSeq - (index.rootSeq === provedSeq - 1 ? 2 : 1);
      if (Math.min(writtenSeq, index.rootSeq) > context.readSeq) throw new Changed(CHANGED);
      throw new Wrong("the rows on this page are not those that are proved");
    }
    showRows(result, table, rows.length);
    shown = fingerprint(rows);
  } else if (shown !== fingerprint(rows)) throw new Changed(CHANGED);
  showBlock(result, provedSeq, index.erased);
  told(`The root of index ${indexName} is the current one as of block ${provedSeq}.`);
  told("This browser derived the range from the statement, and computed the result on this page from its proof: no row is missing.");
}

async function provedRows(statement, { checker, cosigners, path, floorSeq }, told) {
  const table = `${path}/tables/${statement.table}`;
  const { index: indexName, request } = planQuery(statement, await ask(`${table}/description`));
  const proof = await send(`${table}/indexes/${encodeURIComponent(indexName)}/proof`, { cosigners }, request);
  const lines = proof.trimEnd().split("\n").map(parseJson);
  if (lines.at(-1)?.problem) throw new Error(`there is no proof now: ${lines.at(-1).problem.detail}`);
  const [head, ...nodes] = lines;
  const verifier = await checker.accept(head?.root?.checkpoint, told);
  const index = await verifier.index(head, statement.table, indexName);
  checkRecent(index.checkpoint, floorSeq);
  const rows = [];
  for await (const row of verifyQuery(statement, index, request, nodes)) rows.push(row);
  return { rows, index, indexName };
}
