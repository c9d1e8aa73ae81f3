// The statements of statements.py, on the ledger that it has filled.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import test from "node:test";
import { verifyReceipt } from "stele-ledger";
import { connect, policy, trust } from "./support.js";

const { provable, receipts, others } = JSON.parse(readFileSync("statements.json", "utf8"));
const bank = connect({ trust, onWarning() {} }).ledger("bank");

for (const [statement, parameters, receipt] of provable) {
  test(JSON.stringify([statement, parameters]), async () => {
    const { rows } = await bank.query(statement, parameters, { complete: true });
    assert.deepEqual(rows, (await bank.query(statement, parameters)).rows);
    await verifyReceipt(receipt, trust).catch((error) => {
      // Python may sort a whole table, which it reads through any index.
      if (error.code !== "unsupported" || statement.includes("WHERE")) throw error;
    });
  });
}

for (const statement of others) {
  test(statement, () => assert.rejects(bank.query(statement, [], { complete: true }), { name: "NotProvable" }));
}

const check = (receipt, options) => verifyReceipt(JSON.stringify(receipt), trust, options);
const { grouped, ...supported } = receipts;
const { total, page, unordered } = receipts;

for (const [name, receipt] of Object.entries(supported)) {
  test(`receipt: ${name}`, async () => assert.deepEqual((await check(receipt)).receipt.rows, receipt.rows));
}

test("another kind of statement raises no alarm", () => assert.rejects(check(grouped), { code: "unsupported" }));

for (const [name, receipt] of Object.entries({
  "another sum": { ...total, rows: [{ total: "0.001" }] },
  "a wider range": { ...total, parameters: ["7.01"] },
  "a narrower range": { ...total, parameters: ["0"] },
  "another table": { ...total, statement: total.statement.replace("FROM t", "FROM u") },
  "no rows for a total": { ...total, statement: "SELECT * FROM t WHERE d < ?", rows: [] },
  "other erasures": { ...total, erased: 1 },
  "a dropped row": { ...unordered, rows: unordered.rows.slice(1) },
  "a repeated row": { ...unordered, rows: unordered.rows.with(0, unordered.rows[1]) },
  "reversed rows": { ...page, rows: page.rows.toReversed() },
  "the other order": { ...page, statement: page.statement.replace("DESC", "") },
  "a page as the whole": { ...page, statement: page.statement.replace("LIMIT 15", "") },
})) {
  test(`receipt with ${name}`, () => assert.rejects(check(receipt), { name: "VerificationError" }));
}

test("a demand for signatures also applies to a total", async () => {
  const keys = [/^log (.+)/m.exec(policy)[1]];
  const count = (sinceSeq) =>
    connect({ trust, signers: [{ table: "t", keys, sinceSeq }] })
      .ledger("bank")
      .query("SELECT COUNT(*) AS n FROM t", [], { complete: true });
  assert.deepEqual((await count(5)).rows, [{ n: unordered.rows.length }]);
  await assert.rejects(count(0), { code: "unapproved" });
  await assert.rejects(check(total, { signers: [{ table: "t", keys }] }), { code: "unapproved" });
});
