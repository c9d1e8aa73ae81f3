import assert from "node:assert/strict";
import test from "node:test";
import { Decimal } from "stele-ledger";
import { all, connect, endpoint, newLedger, problem, proxy, token, trust } from "./support.js";

const complete = { complete: true };
const BALANCE = "SELECT COUNT(*) AS n, SUM(d) AS total FROM t WHERE t.at >= ?";
const day = (number) => new Date(Date.UTC(2026, 0, number));

const direct = await newLedger({ trust });
const refusal = await direct.query(BALANCE, [day(0)], complete).catch((error) => error);
await direct.query(refusal.missingIndex);
const posting = (_, n) => ({ op: "put", table: "t", key: `k${n}`, data: { at: day(n), d: "90000000000000.01" } });
await direct.write(Array.from({ length: 100 }, posting));
const via = ({ url }, options) => connect({ trust, ...options }, url).ledger(direct.name);
const onProofs = (handle) => (forward, request) => (request.url.includes("/proof?") ? handle(forward) : forward());

test("a balance is exact, and complete only if that is asked for", async () => {
  const { rows, ...proved } = await direct.query(BALANCE, [day(30)], complete);
  assert.deepEqual(rows, [{ n: 70, total: new Decimal("6300000000000000.70") }]);
  assert.deepEqual([proved.complete, proved.erased], [true, 0]);
  const plain = await direct.query(BALANCE, [day(30)]);
  assert.deepEqual([plain.rows, plain.complete], [rows, false]);
  const page = "SELECT * FROM t ORDER BY t.at DESC LIMIT 40";
  assert.deepEqual(await all(direct.rows(page, [], complete)), await all(direct.rows(page)));
});

test("what cannot be proved is refused without an alarm", async () => {
  assert.equal(refusal.name, "NotProvable");
  for (const [statement, options] of [
    ["DELETE FROM t"],
    ["SELECT MAX(d) FROM t"],
    ["SELECT * FROM t WHERE undeclared = 1"],
    ["SELECT * FROM t", { asOfSeq: 3 }],
  ]) {
    await assert.rejects(direct.query(statement, [], { ...complete, ...options }), { name: "NotProvable" });
  }
  await assert.rejects(connect().ledger(direct.name).query("SELECT * FROM t", [], complete), { name: "Invalid" });
});

test("a changed stream is refused, and a failed one reported", async (t) => {
  const between = await proxy(t);
  for (const [change, name] of [
    [(lines) => lines.slice(0, -1), "VerificationFailed"],
    [(lines) => [...lines, lines.at(-1)], "VerificationFailed"],
    [(lines) => lines.map((each) => each.replace('0.01"', '0.02"')), "VerificationFailed"],
    [(lines) => [lines[0], `{"problem":${problem(503, "overloaded").text}}`], "Unavailable"],
  ]) {
    between.handle = onProofs(async (forward) => {
      const reply = await forward();
      return { ...reply, text: `${change(reply.text.trimEnd().split("\n")).join("\n")}\n` };
    });
    await assert.rejects(via(between).query("SELECT * FROM t", [], complete), { name });
  }
});

test("a root older than the client has written or seen is a rollback", async (t) => {
  let first;
  const replaying = await proxy(t, onProofs((forward) => (first ??= forward())));
  const [writer, reader] = [via(replaying), via(replaying)];
  await writer.query(BALANCE, [day(0)], complete);
  await writer.put("t", "late", { at: day(1), d: "1" });
  await reader.get("t", "late");
  for (const each of [writer, reader]) {
    await assert.rejects(each.query(BALANCE, [day(0)], complete), { code: "rollback" });
  }
});

test("texts that spell times are not returned in the index's order", async () => {
  await direct.query("CREATE TABLE texts (s STRING)");
  await direct.query("CREATE PROVABLE INDEX ON texts (s)");
  await direct.query("INSERT INTO texts ?", [[{ s: "2026-01-01" }, { s: "2026-01-01T01:00:00+05:00" }]]);
  for (const limit of ["", "LIMIT 1"]) {
    await assert.rejects(direct.query(`SELECT s FROM texts ORDER BY s ${limit}`, [], complete), { name: "NotProvable" });
  }
});

test("answers and filtered streams show erasures", async () => {
  const ledger = await newLedger();
  const { tx, seq } = await ledger.withContext({ by: "eve" }).put("t", "k", {});
  const erasure = await fetch(`${endpoint}/v1/ledgers/${ledger.name}/erasures`, {
    method: "POST",
    headers: { Authorization: `Bearer ${token}`, "Content-Type": "application/json" },
    body: JSON.stringify({ table: "t", key: "k", versions: [0], reason: "asked" }),
  });
  assert.ok(erasure.ok, await erasure.text());
  const counts = [(await ledger.query("SELECT * FROM t")).erased];
  await all(ledger.rows("SELECT * FROM t", [], { onErased: (count) => counts.push(count) }));
  assert.deepEqual(counts, [1, 1]);
  const keys = [];
  for await (const change of ledger.changes({ tables: ["t"], fromSeq: seq })) {
    if (change.erasure && keys.push(change.erasure.key) === 2) break;
  }
  assert.deepEqual(keys, ["k", tx]);
});
