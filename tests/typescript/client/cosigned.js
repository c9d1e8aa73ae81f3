import assert from "node:assert/strict";
import test from "node:test";
import { Decimal, TrustPolicy, verifyReceipt } from "stele-ledger";
import { all, connect, endpoint, newLedger, proxy, token, trust } from "./support.js";

const cosigned = { cosigned: true };
const direct = await newLedger({ trust });
const first = await direct.put("t", "a", { d: "90000000000000.01", n: 0.5, legs: [{ d: "1.5" }] });
await direct.put("t", "b", { d: "2.00", n: 7 });
const ABOVE = "SELECT n, d, legs FROM t WHERE d > ? ORDER BY d";

test("the answer is that of a plain query, and its receipt verifies offline", async () => {
  for (const [statement, parameters] of [
    [ABOVE, [new Decimal("1.50")]],
    ["SELECT VALUE [?, ?, ?] FROM t LIMIT 1", [2n ** 70n, { big: 2n ** 60n, n: 1e-7 }, new Date(0)]],
  ]) {
    const { rows, cosignedBy, replicas, receipt } = await direct.query(statement, parameters, cosigned);
    const plain = await direct.query(statement, parameters);
    assert.deepEqual([rows, Object.keys(rows[0])], [plain.rows, Object.keys(plain.rows[0])]);
    assert.deepEqual(await all(direct.rows(statement, parameters, cosigned)), rows);
    const { answer } = await verifyReceipt(receipt, trust);
    assert.deepEqual([answer.receipt.statement, answer.signers, replicas], [statement, cosignedBy, 1]);
  }
});

test("the past is cosigned by block and by time", async () => {
  for (const moment of [{ asOfSeq: first.seq }, { asOf: first.at }]) {
    const { rows } = await direct.query("SELECT VALUE n FROM t", [], { ...cosigned, ...moment });
    assert.deepEqual(rows, [0.5]);
  }
});

test("an altered answer, and a genuine one to another question, are refused", async (t) => {
  const between = await proxy(t);
  const altered = (await direct.query(ABOVE, [1], cosigned)).receipt.replace('"2.00"', '"3.00"');
  const others = [[ABOVE, [3], cosigned], [`${ABOVE} DESC`, [1], cosigned], [ABOVE, [1], { ...cosigned, asOfSeq: first.seq }]];
  for (const text of [altered, ...(await Promise.all(others.map(async (each) => (await direct.query(...each)).receipt)))]) {
    between.handle = (forward, { url }) => (url.includes("/cosigned") ? { status: 200, type: "application/json", text } : forward());
    await assert.rejects(connect({ trust }, between.url).ledger(direct.name).query(ABOVE, [1], cosigned), { name: "VerificationFailed" });
  }
});

test("a genuine answer is refused if only its types, strictness, time or dialect differ", async (t) => {
  const between = await proxy(t);
  const statement = "SELECT n FROM t WHERE n = 7 OR d = ?";
  const { name } = direct;
  const inPostgres = await fetch(`${endpoint}/v1/ledgers/${name}/query/cosigned`, {
    method: "POST",
    headers: { Authorization: `Bearer ${token}`, "Content-Type": "application/json" },
    body: JSON.stringify({ statement: "SELECT 1", dialect: "postgres" }),
  });
  const receiptOf = async (parameter, options) => (await direct.query(statement, [parameter], { ...cosigned, ...options })).receipt;
  for (const [text, asked, message] of [
    [await receiptOf(new Decimal("2.00")), [statement, ["2.00"], cosigned], /types/],
    [await receiptOf(1), [statement, [1], { ...cosigned, strict: true }], /strict/],
    [await receiptOf(1, { asOfSeq: first.seq }), [statement, [1], { ...cosigned, asOf: first.at }], /time/],
    [await inPostgres.text(), ["SELECT 1", [], cosigned], /dialect/],
  ]) {
    between.handle = (forward, { url }) => (url.includes("/cosigned") ? { status: 200, type: "application/json", text } : forward());
    await assert.rejects(connect({ trust }, between.url).ledger(name).query(...asked), { name: "VerificationFailed", message });
  }
});

test("an unknown option of the verifier is refused, not ignored", async () => {
  const { receipt } = await direct.query(ABOVE, [1], cosigned);
  await assert.rejects(verifyReceipt(receipt, trust, { signer: [] }), { name: "Unsupported" });
});

test("mistakes are reported as such", async () => {
  await assert.rejects(direct.query("DELETE FROM t", [], cosigned), { name: "Invalid" });
  await assert.rejects(direct.query(ABOVE, [1], { ...cosigned, complete: true }), { name: "Invalid" });
  await assert.rejects(direct.query("SELECT * FROM none", [], cosigned), { code: "query-invalid" });
  const future = direct.query("SELECT * FROM t AS OF SEQ 9999", [], cosigned);
  await assert.rejects(future, ({ name }) => ["Invalid", "NotFound"].includes(name));
  await assert.rejects(connect().ledger(direct.name).query(ABOVE, [1], cosigned), { name: "Invalid" });
  const logOnly = connect({ trust: await TrustPolicy.ofKeys(trust.logs[0].text) }).ledger(direct.name);
  await assert.rejects(logOnly.query(ABOVE, [1], cosigned), { name: "Invalid" });
});
