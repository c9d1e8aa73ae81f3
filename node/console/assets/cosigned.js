// Has the replicas sign the result of a query, and shows the signed rows in place of the node's.

import { Badge } from "./badges.js";
import { checkRecent, checkTableStands } from "./changes.js";
import { counted, element } from "./elements.js";
import { download } from "./receipts.js";
import { send } from "./requests.js";
import { askedStatement, differs, fingerprint, rowsTable, showBlock, showRows } from "./result.js";
import { Changed } from "./shown.js";
import { exactParameters, parseJson, typesAt } from "./verify.js";

// The answer whose rows the page shows, until the reader asks for a new one.
let shown;

// Replicas run the statement again, so they are first asked after a click.
export function offerCosigned(result) {
  const place = result.querySelector("#cosigned");
  if (!place.hidden) return;
  const [verify, save] = place.querySelectorAll("button");
  const status = Object.assign(element("span", [], "bad"), { role: "status" });
  const badge = new Badge(element("details", element("summary", "Checking"), "badge"), async (_, context, told) => {
    try {
      const receipt = await checkCosigned(result, context, told);
      if (document.activeElement === verify) badge.element.firstChild.focus();
      verify.hidden = true;
      return receipt;
    } catch (error) {
      if (!shown) badge.element.open = true;
      verify.hidden = false;
      throw error;
    }
  });
  badge.labels.unknown = "Not cosigned";
  badge.element.dataset.state = "checking";
  const begin = () => badge.element.isConnected || place.prepend(badge.element);
  verify.addEventListener("click", () => {
    begin();
    [shown, badge.isFinal, status.textContent] = [undefined, false, ""];
    badge.check();
  });
  save.addEventListener("click", () => {
    begin();
    download(() => badge.receipt(), status);
  });
  place.append(status);
  place.hidden = false;
}

// Returns a function that gives the receipt, unless the reader has yet to see its rows.
async function checkCosigned(result, context, told) {
  const answer = await cosignedAnswer(result, context, told);
  const { rows, columns, row_types: rowTypes, warnings, read_seq: seq, erased } = answer.receipt;
  let isReplaced = false;
  if (!shown) {
    const table = rowsTable(rows, columns, (at) => typesAt(rowTypes, at), result);
    // The ledger may have grown, and a limit without an order may select other rows.
    isReplaced = differs(result, table, rows.length, false);
    showRows(result, table, rows.length);
  } else if (fingerprint(shown.receipt.rows) !== fingerprint(rows)) {
    throw new Changed(`the result has changed since block ${shown.receipt.read_seq}: run the query again`);
  }
  if (isReplaced) {
    told("The cosigned rows differ from those that were shown before, and have replaced them.");
    result.querySelector("[data-query]").hidden = true;
    context.badge.element.open = true;
  }
  shown = answer;
  showBlock(result, seq, erased);
  const warning = (each) => element("div", [element("strong", "Warning"), element("pre", each)], "problem");
  result.querySelector("[data-warnings]").replaceChildren(...warnings.map(warning));
  context.badge.labels.proved = `Cosigned by ${answer.signers.length} of ${counted(answer.replicas, "replica")}`;
  return () => {
    if (isReplaced) throw new Error("the page now shows other rows: look at them, and download again");
    return answer.receipt;
  };
}

async function cosignedAnswer(result, context, told) {
  const { checker, cosigners, floorSeq } = context;
  const { asOf, asOfSeq, cosignedPath } = result.dataset;
  const { text, parameters } = askedStatement();
  const question = { statement: text, ...exactParameters(parameters) };
  const moment = asOf ? { at: asOf } : asOfSeq ? { seq: Number(asOfSeq) } : undefined;
  const query = { cosigners, signers: checker.signers(), ...(asOf && { as_of: asOf }), ...(asOfSeq && { as_of_seq: asOfSeq }) };
  const seconds = document.querySelector("#timeout").defaultValue;
  if (seconds) query.timeout_s = Number(seconds);
  const receipt = await send(cosignedPath, query, question).catch(async (error) => {
    const tables = moment ? [] : (shown?.tables ?? []);
    for (const { id } of tables) await checkTableStands(context, id.split("@")[0], shown.receipt.read_seq);
    throw error;
  });
  const answer = await checker.answer(parseJson(receipt), { ...question, moment }, told);
  checkRecent(answer.checkpoint, floorSeq);
  return answer;
}
