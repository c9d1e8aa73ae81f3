// The badges of a block, and of a ledger's journal.

import { isErasedSince } from "./changes.js";
import { checkFacts } from "./facts.js";
import { ask, send } from "./requests.js";
import { Changed, Wrong } from "./shown.js";

// Returns a function that makes the receipt.
export async function checkBlock(badge, context, told) {
  const block = await ask(badge.dataset.proof, { cosigners: context.cosigners });
  const { receipt } = await context.checker.block(block, told);
  if (block.header.seq !== Number(badge.dataset.block)) throw new Wrong("the node proves another block");
  const erased = await erasedContents(badge, block, context);
  checkFacts(badge, block, erased);
  if (erased.length) throw new Changed("content of this block was erased since this page was made: load it again");
  return receipt;
}

// The names of the facts that the page shows and a later erasure has removed. A block's proof does not prove erasures.
async function erasedContents(badge, { header, revisions }, context) {
  const erased = [];
  for (const [at, { leaf, data }] of revisions.entries()) {
    const fact = `revisions.${at}.data`;
    if (data !== undefined || !badge.closest("[data-proved]").querySelector(`code[data-fact="${fact}"]`)) continue;
    const question = { table: leaf.table.split("@")[0], key: leaf.key, version: leaf.version, seq: header.seq };
    if (await isErasedSince(context, question)) erased.push(fact);
  }
  return erased;
}

export async function checkJournal(badge, { checker, cosigners }, told) {
  await checker.accept(await send(badge.dataset.proof, { cosigners }), told);
}
