import assert from "node:assert/strict";
import test from "node:test";
import { Client, Decimal, Invalid } from "stele-ledger";
import { all, connect, endpoint, newLedger, proxy, trust } from "./support.js";

const ledger = await newLedger({ trust });
const LONG = new Decimal("123456789012345678901234567890123456.70");

test("decimals compute exactly and keep their scale", () => {
  const d = (text) => new Decimal(text);
  const results = [
    d("0.1").plus("0.20"),
    d("-.5").times("0.01"),
    d("1E+3").minus(1n),
    d("0.00").negated(),
    d("12e-4"),
  ];
  assert.deepEqual(results.map(String), ["0.30", "-0.005", "999", "0.00", "0.0012"]);
  assert.deepEqual(
    ["10", "9.50", "-10"].map((each) => d("9.5").compare(each)),
    [-1, 0, 1],
  );
  assert.notDeepEqual(d("1"), d("2"));
  assert.throws(() => d("9") < d("10"), TypeError);
  for (const bad of ["", ".", "1,5", "0x10", " 1", "1e999999999", 0.1, NaN, 2 ** 53, null])
    assert.throws(() => d(bad), Invalid);
});

test("every read returns what was written", async () => {
  const odd = JSON.parse(
    '{"__proto__": {"a_b": 1}, "constructor": "[1.00000000000000000001\\"\\\\", "é😀": "\\u2028"}',
  );
  const data = {
    ...odd,
    d: LONG,
    at: "2026-03-29T09:00:00.123456Z",
    legs: [{ d: new Decimal("1.0") }],
    n: [0.1 + 0.2, 5e-324, 2 ** 53 - 1],
  };
  const { seq } = await ledger.put("t", "all", data);
  const select = "SELECT VALUE x FROM t AS x BY id WHERE id = 'all'";
  const documents = [
    await ledger.get("t", "all"),
    await ledger.get("t", "all", { verify: false }),
    ...(await all(ledger.history("t", "all"))),
    ...(await all(ledger.history("t", "all", { verify: false }))),
    ...(await all(ledger.scan("t", { prefix: "all" }))),
    await ledger.transact((tx) => tx.get("t", "all")),
    await ledger.update("t", "all", { add: { d: 0 } }),
    ...(await ledger.write([{ op: "update", table: "t", key: "all", add: { d: 0n } }])).revisions,
  ];
  const rows = [...(await ledger.query(select)).rows, ...(await all(ledger.rows(select)))];
  assert.deepEqual([...documents.map((each) => each.data), ...rows], Array(10).fill(data));
  for await (const change of ledger.changes({ fromSeq: seq })) {
    assert.deepEqual(change.revisions[0].data, JSON.parse(JSON.stringify(data)));
    break;
  }
});

test("the past keeps its types", async (t) => {
  const books = await newLedger({ trust });
  await books.createTable("p", { fields: ["z STRING", "m DECIMAL(9, 3)"] });
  const written = { z: "007", m: new Decimal("9.505") };
  const { seq } = await books.put("p", "k", written);
  await books.update("p", "k", { set: { m: 1 } });
  await books.query("ALTER TABLE p ALTER z TYPE DECIMAL(9, 2), ALTER m TYPE DECIMAL(9, 2)");
  await books.put("p", "k", { z: 7, m: 2 });
  const history = [
    { z: new Decimal("7.00"), m: new Decimal("2.00") },
    { z: "007", m: new Decimal("1.000") },
    written,
  ];
  const { url } = await proxy(t, (forward, request) => forward(request.url.replace(/limit=\d+/, "limit=1")));
  const paging = connect({ trust }, url).ledger(books.name);
  for (const change of ["SELECT 1", "ALTER TABLE p DROP z, DROP m", "DROP TABLE p"]) {
    await books.query(change);
    for (const verify of [false, true]) {
      for (const past of [{ version: 0 }, { asOfSeq: seq }])
        assert.deepEqual((await books.get("p", "k", { ...past, verify })).data, written);
      for (const reader of [books, paging])
        assert.deepEqual(await all(reader.history("p", "k", { verify }), (each) => each.data), history);
    }
  }
});

test("in a history, a field without a type takes that of today if it fits", async () => {
  await ledger.createTable("later", { fields: ["o OBJECT<z STRING>", "a ARRAY"] });
  const stored = { n: "2.5", s: "soon", o: { m: "1.50", z: "007" }, a: ["3"] };
  const { seq } = await ledger.put("later", "k", stored);
  await ledger.delete("later", "k");
  const d = "DECIMAL(9, 2)";
  await ledger.query(
    `ALTER TABLE later ADD n ${d}, ADD s ${d}, ALTER o TYPE OBJECT<Z ${d}, m ${d}>, ALTER a TYPE ARRAY<${d}>`,
  );
  const [n, m, item] = ["2.5", "1.50", "3"].map((each) => new Decimal(each));
  const typed = { n, s: "soon", o: { m, z: "007" }, a: [item] };
  for (const verify of [false, true]) {
    assert.deepEqual((await ledger.get("later", "k", { asOfSeq: seq, verify })).data, stored);
    assert.deepEqual((await ledger.get("later", "k", { version: 0, verify })).data, typed);
    assert.deepEqual((await all(ledger.history("later", "k", { verify }))).at(-1).data, typed);
  }
});

test("parameters and computed numbers keep their digits", async () => {
  const asked = ["SELECT VALUE x + 1 FROM ? AS x", [[LONG, 2n ** 53n, 1, new Decimal("0.10"), 2]]];
  const expected = [LONG.plus(1), new Decimal(2n ** 53n + 1n), 2, 1.1, 3];
  assert.deepEqual((await ledger.query(...asked)).rows, expected);
  assert.deepEqual(await all(ledger.rows(...asked)), expected);
  await ledger.put("t", "big", { d: 10n ** 30n + 1n, at: new Date(1) });
  assert.deepEqual((await ledger.get("t", "big")).data, {
    d: new Decimal(`${10n ** 30n + 1n}.00`),
    at: "1970-01-01T00:00:00.001000Z",
  });
});

test("a value that JSON would change is refused", async () => {
  const cycle = [];
  cycle.push(cycle, cycle);
  const values = [
    undefined,
    structuredClone(new Decimal("5.50")),
    NaN,
    -Infinity,
    2 ** 53,
    Array(1),
    new Map(),
    new Uint8Array(1),
    new Date(NaN),
    "\ud800",
    { "\udc00": 1 },
    () => 1,
    Symbol(),
    cycle,
  ];
  for (const bad of values) {
    await assert.rejects(ledger.put("t", "bad", { bad }), { name: "Invalid", message: /data\.bad/ });
    await assert.rejects(ledger.query("SELECT VALUE ? FROM t", [bad]), Invalid);
  }
  await assert.rejects(ledger.put("t", "bad", { n: 2n ** 53n + 1n }), Invalid);
  await assert.rejects(ledger.put("t", "bad", { d: "1.005" }), { name: "ConstraintViolation" });
  await assert.rejects(ledger.get("t", "bad"), { code: "not-found" });
});

test("odd keys and contexts stay text", async () => {
  for (const key of [
    "%",
    "%2e%2e",
    "%2F",
    "?a=b#c",
    "a+b &c",
    " x ",
    "\\..\\",
    "...",
    "__proto__",
    "ü😀",
    "\ufeffa",
    "'\";",
  ]) {
    await ledger.withContext({ key, more: "\r\n\x7f" }).put("t", key, { key });
    assert.deepEqual((await ledger.get("t", key)).data, { key });
    assert.deepEqual(await all(ledger.scan("t", { prefix: key, limit: 1 }), (each) => each.key), [key]);
    assert.deepEqual(await all(ledger.history("t", key), (each) => each.context), [
      { key, more: "\r\n\x7f" },
    ]);
  }
});

test("bad arguments are refused before anything is sent", async () => {
  const offline = connect({ fetch: () => assert.fail("sent") }).ledger("x");
  for (const name of ["a/b", "..", ".", "", "a\n", "\ud800", "é".repeat(257), 5, undefined]) {
    await assert.rejects(offline.delete("t", name), Invalid);
    await assert.rejects(offline.delete(name, "k"), Invalid);
    assert.throws(() => connect().ledger(name), Invalid);
  }
  for (const options of [
    { idempotencyKey: "é" },
    { idempotencyKey: "" },
    { if_version: 1 },
    { ifVersion: null },
    { timeoutMs: NaN },
  ]) {
    await assert.rejects(offline.put("t", "k", {}, options), Invalid);
  }
  for (const options of [
    { asOf: "2026-02-30T00:00:00Z" },
    { asOf: "2026-02-03T00:00:00" },
    { verify: true },
  ]) {
    await assert.rejects(offline.get("t", "k", options), Invalid);
  }
  await assert.rejects(offline.query("SELECT 1", [], { verify: true }), Invalid);
  for (const bad of [undefined, [], [undefined], "", `${endpoint}/v1`])
    assert.throws(() => new Client(bad), Invalid);
  assert.throws(() => connect({ trust: Promise.resolve(trust) }), Invalid);
});
