// The verdicts of the installed package on vectors, in Node.js and in a browser. judge.py is its twin.

import * as verify from "stele-ledger/verify";

const AT_ONCE = 32;

const policies = new Map();

function policyOf(text) {
  if (!policies.has(text)) policies.set(text, verify.TrustPolicy.parse(text));
  return policies.get(text);
}

function summary({ table, tableState, revision, older }) {
  const row = (e) => [e.version, e.seq, e.op, e.prevSeq, e.tx, e.at, e.data, e.opened, e.erasedBy, e.signers];
  return [table, tableState, [revision, ...older].filter(Boolean).map(row)];
}

const demand = ([table, keys, required, ledger, sinceSeq]) => ({ table, keys, required, ledger, sinceSeq });

async function verifierOf({ policy, origin, ledger_id: ledgerId }) {
  return verify.ProofVerifier.create({ policy: await policyOf(policy), origin, ledgerId });
}

const CHECKS = {
  json: ({ text }) => verify.canonical(verify.parseJson(new TextEncoder().encode(text))),
  policy: async ({ text }) => (await policyOf(text)).cosigners(),
  growth: ({ older, newer, path }) => verify.verifyGrowth(older, newer, path),
  accepted: async ({ file, policy }) => (await verify.verifyReceipt(file, await policyOf(policy))).checkpoint.size,

  async receipt({ text, policy, signers }) {
    const report = await verify.verifyReceipt(text, await policyOf(policy), { signers: signers.map(demand) });
    const file = ({ id, manifest, version }) => [id, manifest.sha256, version];
    const files = report.block && (await verify.filesIn(report.block)).map(file);
    const proved = report.block ? [report.block.header.tx, files] : summary(report.proven);
    return [report.checkpoint.size, report.checkpoint.root, report.provedUntil, proved];
  },

  async answer({ text, policy }) {
    const { checkpoint, answer } = await verify.verifyReceipt(text, await policyOf(policy));
    return [checkpoint.size, answer.signers, answer.replicas, answer.receipt.rows];
  },

  async verdict({ text, policy, signers = [], size_bytes: sizeBytes = 0 }) {
    await verify.verifyReceipt(text.padEnd(sizeBytes), await policyOf(policy), { signers: signers.map(demand) });
    return null;
  },

  async checkpoint({ note, policy, origin }) {
    return (await verify.verifyCheckpoint(note, await policyOf(policy), origin)).size;
  },

  async table({ proof, table, ...trust }) {
    return summary(await (await verifierOf(trust)).table(proof, table));
  },

  async older({ first, proof, ...trust }) {
    const verifier = await verifierOf(trust);
    const newest = await verifier.document(first, { table: "cars", key: "k" });
    const { revision, older } = await verifier.history(proof, "cars", "k", newest.revision);
    return [revision, ...older].map((each) => each.version);
  },

  async pages({ pages, table = "cars", ...trust }) {
    const verifier = await verifierOf(trust);
    let previous;
    for (const page of pages) previous = await verify.verifyHistory(page, verifier, { table, key: "k", previous });
    return previous.revisions.map((each) => [each.version, each.principal]);
  },

  async response({ text, question, is_absence, ...trust }) {
    const verifier = await verifierOf(trust);
    const check = is_absence ? verify.verifyAbsence : verify.verifyDocument;
    return summary(await check(JSON.parse(text), verifier, question));
  },

  async range({ proof, ...trust }) {
    const verifier = await verifierOf(trust);
    const index = await verifier.index(proof.head, proof.table, proof.index);
    const [range, rows] = [new verify.RangeVerifier(index, proof.request), []];
    for await (const { key, data } of range.rows(proof.nodes)) rows.push([key, data]);
    return { rows, totals: range.totals.map(({ count, units }) => [count, String(units)]), erased: index.erased };
  },

  async succession({ policy, exported, notes, earlier }) {
    const given = await policyOf(policy);
    const since = earlier && (await verify.followKeys(given, earlier.exported, earlier.notes));
    const found = await verify.followKeys(given, exported, notes, since);
    if (found && (await verify.followKeys(given, exported, notes, found))) throw new Error("it stopped early");
    return found && [String(found.policy), found.size, found.root];
  },
};

async function judge([, , check, inputs]) {
  try {
    return ["valid", await CHECKS[check](inputs)];
  } catch (error) {
    if (error instanceof verify.NewerFormat) return ["newer", null];
    if (error instanceof verify.Unsupported) return ["unsupported", null];
    const isTyped = error instanceof (check === "json" ? verify.FormatError : verify.VerificationError);
    return isTyped ? ["refused", null] : ["crashed", error.stack];
  }
}

// From JSON text to JSON text.
export async function judgeAll(text) {
  const [vectors, verdicts] = [JSON.parse(text), []];
  while (vectors.length) verdicts.push(...(await Promise.all(vectors.splice(0, AT_ONCE).map(judge))));
  return JSON.stringify(verdicts);
}
