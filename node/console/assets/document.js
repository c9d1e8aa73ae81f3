// The badge of a document, on its own page or in a row of a table.

import { compareCells } from "./cells.js";
import { provedDocument } from "./changes.js";
import { checkFacts } from "./facts.js";
import { Changed, Wrong } from "./shown.js";

// Returns a function that makes the receipt, if there is one.
export async function checkDocument(badge, context, told) {
  const { table, key, pinned } = badge.dataset;
  const question = { table, key, version: pinned === undefined ? undefined : Number(badge.dataset.version) };
  const past = { ...question, seq: context.readSeq };
  const isPast = pinned !== undefined && badge.closest("tr") !== null;
  const now = await provedDocument(context, isPast ? past : question, told);
  try {
    compare(badge, now);
  } catch (error) {
    if (!(error instanceof Wrong)) throw error;
    // The difference is a change only if the page was true when it was made.
    const then = isPast ? now : await provedDocument(context, past);
    compare(badge, then, then.found.erasedBy > context.readSeq);
    const newest = badge.closest("[data-proved]").querySelector("[data-newest]");
    newest?.replaceWith(newest.firstChild);
    throw new Changed(`${changeInWords(then, now)} since this page was made: load it again`);
  }
  return pinned !== undefined && now.found.state === "missing" ? undefined : now.receipt;
}

// Throws unless the page shows what was proved. After an erasure, only the rest can be compared.
function compare(badge, { found, data }, isErasedLater = false) {
  const { table, key, version, expected } = badge.dataset;
  const lacksContent = isErasedLater && expected === "document";
  if (found.state !== expected && !lacksContent) throw new Wrong(`${found.state} is proved, and this page shows: ${expected}`);
  if (version !== undefined && found.version !== undefined && found.version !== Number(version)) {
    throw new Wrong(`version ${found.version} is proved, and this page shows version ${version}`);
  }
  checkFacts(badge, { table, key, ...found, data }, lacksContent ? ["data"] : []);
  const row = badge.closest(".columns tr");
  if (row && found.state === "document") compareCells(row, data);
}

function changeInWords(then, { table, found }) {
  if (found.state === "dropped") return "the table was dropped";
  if (table !== then.table) return "the table was replaced";
  if (found.state === "erased") return "the content was erased";
  return found.state === "deleted" ? "the document was deleted" : `version ${found.version} was written`;
}
