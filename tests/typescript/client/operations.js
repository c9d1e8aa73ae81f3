import assert from "node:assert/strict";
import test from "node:test";
import { ConditionFailed, Gone, Invalid, NotFound, Unauthenticated, VersionMismatch } from "stele-ledger";
import { all, connect, newLedger, token } from "./support.js";

test("a ledger object does not reach a later ledger of its name", async () => {
  const [client, ledger] = [connect(), await newLedger()];
  await ledger.query("/* SELECT */ create TABLE u");
  await ledger.dropTable("t");
  const states = Object.fromEntries((await ledger.tables()).map((each) => [each.name, each.state]));
  assert.deepEqual([states.t, states.u], ["dropped", "active"]);
  await client.deleteLedger(ledger.name);
  assert(!(await client.ledgers()).some((each) => each.name === ledger.name));
  await client.createLedger(ledger.name);
  await assert.rejects(ledger.createTable("t"), { code: "ledger-replaced" });
});

test("conditions guard writes", async () => {
  const ledger = await newLedger();
  const { key } = await ledger.add("t", { n: 1 });
  const { readSeq } = await ledger.get("t", key);
  await assert.rejects(ledger.put("t", key, {}, { ifAbsent: true }), VersionMismatch);
  await ledger.put("t", key, { n: 2 }, { ifVersion: 0 });
  await assert.rejects(ledger.delete("t", key, { ifVersion: 0 }), VersionMismatch);
  const deletion = [{ op: "delete", table: "t", key }];
  await assert.rejects(
    ledger.write(deletion, { conditions: [{ table: "t", key }], readSeq }),
    ConditionFailed,
  );
  await ledger.write(deletion, { conditions: [{ table: "t", key, version: 1 }] });
  await assert.rejects(ledger.get("t", key), Gone);
  assert.equal((await ledger.get("t", key, { asOfSeq: readSeq })).data.n, 1);
});

test("all pages of a scan show one block", async () => {
  const ledger = await newLedger();
  const keys = Array.from({ length: 1200 }, (_, n) => String(1000 + n));
  await ledger.write(keys.slice(200).map((key) => ({ op: "put", table: "t", key, data: {} })));
  await Promise.all(keys.slice(0, 200).map((key) => ledger.put("t", key, {})));
  const scan = ledger.scan("t");
  await scan.next();
  await ledger.delete("t", keys.at(-1));
  assert.deepEqual(await all(scan, (each) => each.key), keys.slice(1));
  assert.equal((await ledger.transact((tx) => all(tx.scan("t", { limit: 1001 })))).length, 1001);
  assert.equal((await all(ledger.rows("SELECT VALUE n FROM t, [1,2,3,4,5,6,7,8,9,10] AS n"))).length, 11_990);
});

test("a query asks for time, and outlasts the call's deadline", async () => {
  const ledger = await newLedger();
  await ledger.put("t", "k", { n: null, list: [0, 1, 2, 3, 4, 5, 6, 7, 8, 9] });
  const statement = "SELECT VALUE n FROM t";
  assert.deepEqual(await ledger.query(statement, [], { queryTimeoutMs: 0 }), await ledger.query(statement));
  const endless = `SELECT COUNT(*) FROM t, ${[..."abcdefghij"].map((each) => `t.list AS ${each}`)}`;
  await assert.rejects(ledger.query(endless, [], { queryTimeoutMs: 1200, timeoutMs: 200 }), /longer than 1.2 s/);
  await assert.rejects(all(ledger.rows(statement, [], { queryTimeoutMs: 4e6 })), /query_timeout_max_s/);
  await assert.rejects(ledger.query("DELETE FROM t", [], { queryTimeoutMs: 31_000 }), /writes has 30 s/);
  await assert.rejects(ledger.query(statement, [], { queryTimeoutMs: -1 }), Invalid);
});

test("wrong types fail, and warnings are shown", async (t) => {
  const warn = t.mock.method(console, "warn", () => {});
  const ledger = await newLedger();
  await ledger.put("t", "k", { price: "9.50" });
  const mistyped = "SELECT * FROM t WHERE price > 5";
  await assert.rejects(ledger.query(mistyped), Invalid);
  assert.equal((await ledger.query(`/*+ permissive */ ${mistyped}`)).warnings.length, 0);
  await ledger.query("ALTER TABLE t ADD price DECIMAL(9, 2)");
  const statement = "SELECT * FROM t WHERE prices > 5";
  assert.equal((await ledger.query(statement)).warnings.length, 1);
  await all(ledger.rows(statement));
  assert.equal(warn.mock.callCount(), 2);
});

test("conflicting transactions run again", async () => {
  const ledger = await newLedger();
  await ledger.put("t", "k", { n: 0 });
  const increment = async (tx) => {
    const { n } = (await tx.get("t", "k")).data;
    await tx.put("t", "k", { n: n + 1 });
    return n;
  };
  const seen = await Promise.all(
    Array.from({ length: 8 }, () => ledger.withContext({ a: 1 }).transact(increment)),
  );
  assert.deepEqual(seen.sort(), [0, 1, 2, 3, 4, 5, 6, 7]);
  assert.deepEqual(await all(ledger.history("t", "k", { limit: 1 }), (each) => each.context), [{ a: 1 }]);
});

test("a function that throws or forgets to await writes nothing", async () => {
  const ledger = await newLedger();
  await assert.rejects(
    ledger.transact((tx) => tx.put("t", "k", {}).then(() => tx.delete("t", "none"))),
    NotFound,
  );
  await assert.rejects(
    ledger.transact((tx) => void Promise.allSettled([tx.put("t", "k", {})])),
    Invalid,
  );
  await assert.rejects((await ledger.transact((tx) => tx)).put("t", "k", {}), Invalid);
  await assert.rejects(ledger.get("t", "k"), NotFound);
});

test("a token comes from its function, and stays out of errors", async () => {
  const tokens = [token, "wrong", "secret\nline"];
  const client = connect({ token: async () => tokens.shift() });
  await client.ledgers();
  await assert.rejects(client.ledgers(), Unauthenticated);
  await assert.rejects(
    client.ledgers(),
    (error) => error instanceof Invalid && !error.message.includes("secret"),
  );
});

test("a stream resumes after a position, and ends with its signal or table", async () => {
  const ledger = await newLedger();
  const { seq } = await ledger.put("t", "a", {});
  const controller = new AbortController();
  const first = ledger.changes({ tables: ["t"], fromSeq: seq, signal: controller.signal });
  const after = (await first.next()).value.position;
  const waiting = first.next();
  controller.abort();
  await assert.rejects(waiting, { name: "AbortError" });
  await ledger.put("t", "b", {});
  const second = ledger.changes({ tables: ["t"], fromSeq: seq, after });
  assert.equal((await second.next()).value.revisions[0].key, "b");
  await ledger.dropTable("t");
  await assert.rejects(all(second), Gone);
});

test("a transaction with an idempotency key commits once", async () => {
  const ledger = await newLedger();
  await ledger.put("t", "k", { n: 0 });
  const next = async (tx) => (await tx.update("t", "k", { add: { n: 1 } })).data.n;
  const fail = () => Promise.reject(new RangeError());
  await assert.rejects(ledger.transact(fail, { idempotencyKey: "a" }), RangeError);
  const told = await Promise.all(
    [..."abab"].map((idempotencyKey) => ledger.transact(next, { idempotencyKey })),
  );
  assert.deepEqual(told.slice(2), told.slice(0, 2));
  assert.equal((await ledger.get("t", "k")).data.n, 2);
  for (const work of [fail, (tx) => tx.put("t", "k", { n: 7 })]) {
    const error = await ledger.transact(work, { idempotencyKey: "a" }).catch((caught) => caught);
    assert.equal(error.name, "CommittedEarlier");
    assert.deepEqual(error.committed.revisions, [{ table: "t", key: "k", version: told[0] }]);
  }
});
