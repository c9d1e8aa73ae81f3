import assert from "node:assert/strict";
import test from "node:test";
import { Decimal, verifyReceipt } from "stele-ledger";
import { all, connect, endpoint, newLedger, problem, proxy, token, trust } from "./support.js";

const verify = true;
const FORGED = { name: "VerificationFailed", mayHaveHappened: true };
const direct = await newLedger({ trust });
await direct.createTable("u");
const versions = (key) => all(direct.history("t", key), (each) => each.version);
const shown = async (made) => (await verifyReceipt(made.receipt(), trust)).proven.revision;

/** A ledger whose requests pass `handle(url, init)`, and are listed in `urls`. */
function through(handle = fetch, options = {}) {
  const urls = [];
  const watching = (url, init) => {
    urls.push(url);
    return handle(url, init);
  };
  return [connect({ trust, fetch: watching, ...options }).ledger(direct.name), urls];
}
const isWrite = (url, init) => init.method !== "GET" && url.includes("proof=true");
async function unproved(url, init) {
  const response = await fetch(url, init);
  if (!isWrite(url, init) || !response.ok) return response;
  const without = (name, value) => (["proof", "previous", "extends"].includes(name) ? undefined : value);
  return Response.json(JSON.parse(await response.text(), without), { status: response.status });
}
const altering = (old, instead, send) => (url, init) =>
  init.method === "GET"
    ? send(url, init)
    : send(url.replace(old, instead), { ...init, body: init.body?.replace(old, instead) });
const editing = (edit, send) => async (url, init) => {
  const response = await send(url, init);
  if (!isWrite(url, init)) return response;
  const body = await response.json();
  edit(body);
  return Response.json(body, { status: response.status });
};
const transacted = async (ledger, work, options) =>
  (await ledger.transact((tx) => work(tx).then(() => tx), { verify, ...options })).committed;

for (const [way, send] of Object.entries({ "with its proof": fetch, "by a read": unproved })) {
  test(`each kind of write is verified ${way}`, async () => {
    const [ledger, urls] = through(send);
    const { key } = await ledger.add("t", { n: 0 }, { verify });
    const other = `${key}-other`;
    urls.length = 0;
    const sent = { d: 1.5, at: "2026-03-29 11:00:00+02:00", legs: [{ d: "1e1" }], n: 0.1 };
    const stored = { d: "1.50", at: "2026-03-29T09:00:00.000000Z", legs: [{ d: "10.0" }], n: 0.1 };
    const put = await ledger.put("t", key, sent, { verify, ifVersion: 0 });
    const change = { add: { d: 10n ** 30n, n: "0.2" }, set: { '"a.b".c': null }, remove: ["legs", "x.y"] };
    const update = await ledger.update("t", key, change, { verify });
    const operations = [
      { op: "put", table: "t", key: other, data: { d: new Decimal("2") } },
      { op: "update", table: "t", key, add: { n: 1 } },
    ];
    const { revisions } = await ledger.write(operations, { verify });
    const deleted = await ledger.delete("t", key, { verify });
    if (send === fetch) assert.equal(urls.length, 4);

    urls.length = 0;
    assert.deepEqual((await shown(put)).data, stored);
    const { legs: _, ...kept } = stored;
    assert.deepEqual((await shown(update)).data, {
      ...kept,
      d: `1${"0".repeat(29)}1.50`,
      n: 0.3,
      "a.b": { c: null },
    });
    assert.ok(update.data.d instanceof Decimal);
    assert.deepEqual([(await shown(revisions[0])).data.d, revisions[1].data.n], ["2.00", 1.3]);
    assert.deepEqual([(await shown(deleted)).op, deleted.version, urls], ["delete", 4, []]);

    const committed = await transacted(ledger, async (tx) => {
      await tx.put("t", key, { d: 1 });
      await tx.update("t", key, { add: { d: "0.5" } });
      await tx.update("t", other, { add: { d: 1 } });
      await tx.update("t", other, { set: { n: 1 } });
      await tx.put("t", `${key}-new`, { d: 7 });
    });
    const contents = await Promise.all(committed.revisions.map(async (each) => (await shown(each)).data));
    assert.deepEqual(contents, [{ d: "1.50" }, { d: "3.00", n: 1 }, { d: "7.00" }]);
  });

  test(`an altered request or response is refused ${way}`, async () => {
    const data = { owner: "Ada", d: "1.5", at: "2026-03-29T09:00:00Z", text: "2.5" };
    const put = (ledger, options) => ledger.put("t", "k1", data, { verify, ...options });
    const update = (ledger) => ledger.update("t", "k1", { add: { d: "1.5" } }, { verify });
    const operations = ["k1", "k3"].map((key) => ({ op: "put", table: "t", key, data }));
    const write = (ledger) => ledger.write(operations, { verify });
    const lies = [
      [put, altering("Ada", "Eve", send)],
      [put, altering('"1.5"', '"1.51"', send)],
      [put, altering('"2.5"', '"2.50"', send)],
      [put, altering("09:00:00Z", "09:00:00+01:00", send)],
      [put, altering("k1", "k2", send)],
      [put, editing((body) => (body.key = "k1"), altering("k1", "k2", send))],
      [put, editing((body) => (body.table = "t"), altering("tables/t", "tables/u", send))],
      [put, editing((body) => body.version--, send)],
      [put, editing((body) => body.version++, send)],
      [put, editing((body) => body.seq++, send)],
      [
        (ledger) => put(ledger, { ifVersion: 0 }),
        (url, init) =>
          send(url, {
            ...init,
            headers: { Authorization: `Bearer ${token}`, "Content-Type": "application/json" },
          }),
      ],
      [update, altering("1.5", "15", send)],
      [update, altering('"add"', '"remove":["owner"],"add"', send)],
      [write, altering("Ada", "Eve", send)],
      [write, editing((body) => body.revisions.pop(), send)],
      [(ledger) => transacted(ledger, (tx) => tx.put("t", "k1", data)), altering("Ada", "Eve", send)],
      [
        (ledger) => transacted(ledger, (tx) => tx.update("t", "k1", { add: { d: "1.5" } })),
        altering("1.5", "15", send),
      ],
    ];
    await put(direct);
    for (const [index, [call, lie]] of lies.entries())
      await assert.rejects(call(through(lie)[0]), FORGED, `lie ${index}`);
  });

  test(`an older response for equal content is refused ${way}, unless the call is a repeat`, async () => {
    let old;
    const replaying = async (url, init) => {
      if (!isWrite(url, init)) return send(url, init);
      // A clone would share the stream of the first response, which ends with its request.
      old ??= await (await send(url, init)).json();
      return Response.json(old);
    };
    const [ledger] = through(replaying);
    const once = { verify, idempotencyKey: `once-${send.name}` };
    const first = await ledger.put("t", "replayed", { n: 1 }, once);
    for (const each of [ledger, through(replaying)[0]])
      for (const idempotencyKey of [undefined, "another"])
        await assert.rejects(each.put("t", "replayed", { n: 1 }, { verify, idempotencyKey }), FORGED);
    await direct.put("t", "replayed", { n: 2 });
    const repeated = await through(send)[0].put("t", "replayed", { n: 1 }, once);
    assert.deepEqual([repeated.seq, (await shown(repeated)).data], [first.seq, { n: 1 }]);
  });
}

test("a transaction is verified after a rerun, as a repeat, and in a table without a declaration", async () => {
  await direct.put("u", "k", { n: 0 });
  const [rival, once] = [connect().ledger(direct.name), { idempotencyKey: "transfer" }];
  let runs = 0;
  const work = async (tx) => {
    await tx.update("u", "k", { add: { n: 1 } });
    if (++runs === 1) await rival.put("u", "k", { n: 10 });
    await tx.put("u", "j", { n: 1 });
    await tx.update("u", "j", { add: { n: 1 } });
  };
  const committed = await transacted(direct.withContext({ reason: "test" }), work);
  assert.deepEqual([runs, committed.revisions.map((each) => each.data.n)], [2, [11, 2]]);
  const [first, again] = [await transacted(direct, work, once), await transacted(direct, work, once)];
  assert.deepEqual([again.seq, (await shown(again.revisions[0])).data], [first.seq, { n: 12 }]);
  const deleted = await transacted(direct, (tx) => tx.delete("u", "j"));
  assert.equal((await shown(deleted.revisions[0])).op, "delete");
  assert.equal(await transacted(direct, (tx) => tx.get("u", "k")), undefined);
});

test("unusual documents raise no false alarm", async () => {
  const headers = { "Content-Type": "application/json", ...(token && { Authorization: `Bearer ${token}` }) };
  const body = '{"far":1e21,"__proto__":{"n":1},"old":1.5}';
  await fetch(`${endpoint}/v1/ledgers/${direct.name}/tables/u/documents/odd`, {
    method: "PUT",
    headers,
    body,
  });
  const { data } = await direct.update("u", "odd", { add: { "__proto__.n": 1 } }, { verify });
  assert.equal(Object.getOwnPropertyDescriptor(data, "__proto__").value.n, 2);

  await direct.put("u", "ion", { n: 1.5, $ion: { n: "1.50" } }, { verify });
  await assert.rejects(direct.update("u", "ion", { add: { n: 1 } }, { verify }), { name: "WriteUnverified" });
});

test("a repeat is checked under the declaration of its time", async () => {
  await direct.createTable("later");
  const put = () => direct.put("later", "k", { d: 1.5 }, { verify, idempotencyKey: "undeclared" });
  await put();
  await direct.delete("later", "k");
  await direct.query("ALTER TABLE later ADD COLUMN d DECIMAL(9, 2)");
  assert.deepEqual((await shown(await put())).data, { d: 1.5 });
});

test("a lost response writes once, and is verified", async (t) => {
  let losses = 1;
  const losing = await proxy(t, async (forward, { method }) => {
    const reply = await forward();
    return method === "PUT" && losses-- > 0 ? undefined : reply;
  });
  const written = await connect({ trust }, losing.url)
    .ledger(direct.name)
    .put("t", "lost", { d: 1 }, { verify });
  assert.deepEqual([losses, (await shown(written)).data, await versions("lost")], [-1, { d: "1.00" }, [0]]);
});

test("an error after the commit says so, and nothing runs again", async () => {
  const { status, type, text } = problem(404, "session-expired"); // As an Unavailable, it calls for a rerun.
  const failing = async (url, init) =>
    url.includes("version=")
      ? new Response(text, { status, headers: { "Content-Type": type } })
      : unproved(url, init);
  const [ledger] = through(failing, {});
  const committed = ({ name, mayHaveHappened, retryable, cause, written }) =>
    name === "WriteUnverified" &&
    mayHaveHappened &&
    written.seq > 0 &&
    !retryable &&
    cause.name === "Unavailable";
  await Promise.all([
    assert.rejects(ledger.put("t", "once-1", {}, { verify }), committed),
    assert.rejects(
      transacted(ledger, (tx) => tx.put("t", "once-2", {})),
      committed,
    ),
  ]);
  assert.deepEqual([await versions("once-1"), await versions("once-2")], [[0], [0]]);
});

test("what cannot be checked is refused before the commit", async () => {
  await assert.rejects(connect().ledger(direct.name).put("t", "never", {}, { verify }), { name: "Invalid" });
  for (const last of [(tx) => tx.query("DELETE FROM u"), (tx) => tx.delete("t", "never")]) {
    const work = (tx) => tx.put("t", "never", {}).then(() => last(tx));
    await assert.rejects(transacted(direct, work), { name: "Invalid", mayHaveHappened: false });
  }
  await assert.rejects(direct.get("t", "never"), { code: "not-found" });
});

test("concurrent writes keep their order, and share requests and checks of signatures", async (t) => {
  const [ledger, urls] = through();
  const checks = t.mock.method(crypto.subtle, "verify");
  await ledger.put("t", "busy", { n: 0 }, { verify });
  const [checksOfOne, count] = [checks.mock.callCount(), 32];
  urls.length = 0;
  const keys = Array.from({ length: count }, (_, n) => `many-${n}`);
  await Promise.all(keys.map((key) => ledger.put("t", key, {}, { verify })));
  assert.ok(urls.length <= count / 4, `${urls.length} requests`);
  assert.ok(checks.mock.callCount() <= (checksOfOne * count) / 4, `${checks.mock.callCount()} checks`);

  const ordered = await Promise.all(
    [true, false, true].map((verify) => ledger.put("t", "busy", {}, { verify })),
  );
  assert.deepEqual(
    ordered.map((each) => each.version),
    [1, 2, 3],
  );
});

test("a read gets its consistency proof in its response, and a false one is refused", async () => {
  const [ledger, urls] = through();
  await ledger.put("t", "grown", {}, { verify });
  await direct.put("t", "grown", {});
  urls.length = 0;
  await ledger.get("t", "grown");
  assert.equal(urls.length, 1);

  const [deceived] = through(editing((body) => body.extends?.path.reverse().push("00".repeat(32)), fetch));
  await deceived.get("t", "grown");
  await assert.rejects(deceived.put("t", "grown", {}, { verify }), { ...FORGED, code: "split-view" });
});

const withHeader = (name, value) => (url, init) => {
  const headers = new Headers(init.headers);
  if (value) headers.set(name, value);
  else headers.delete(name);
  return fetch(url, { ...init, headers });
};
const UNVERIFIED = { name: "WriteUnverified" };

test("a block has only what was sent", async () => {
  await direct.put("u", "a", { n: 1000 });
  const extra = '"operations":[{"op":"put","table":"u","key":"a","data":{"n":0}},';
  const [ledger] = through(editing((body) => body.revisions.shift(), altering('"operations":[', extra, fetch)));
  for (const operation of [{ op: "update", add: { n: 5 } }, { op: "delete" }])
    await assert.rejects(ledger.write([{ table: "u", key: "a", ...operation }], { verify }), FORGED);
});

test("a lost condition on a written document is refused", async () => {
  await direct.put("u", "c", {});
  await direct.delete("u", "c");
  const put = (ledger) => ledger.put("u", "c", {}, { verify, ifAbsent: true });
  assert.equal((await put(direct)).version, 2);
  await assert.rejects(put(through(withHeader("If-None-Match"))[0]), FORGED);
  const place = { table: "u", key: "c" };
  const twice = Array(2).fill({ op: "put", ...place, data: {} });
  const write = (ledger, version) => ledger.write(twice, { verify, conditions: [{ ...place, version }] });
  await write(direct, 3);
  const [careless] = through(altering(/,"conditions":\[.*\]/, "", fetch));
  for (const version of [null, 0]) await assert.rejects(write(careless, version), FORGED);

  await direct.query("CREATE TABLE keyed (id INT PRIMARY KEY)");
  const { key } = await direct.add("keyed", { id: 1 }, { verify });
  const [replacing] = through((url, init) =>
    isWrite(url, init) ? fetch(url.replace("?", `/${key}?`), { ...init, method: "PUT" }) : fetch(url, init),
  );
  await assert.rejects(replacing.add("keyed", { id: 1 }, { verify }), FORGED);
});

test("a block has the context that was sent", async () => {
  const put = (ledger, context, options) => ledger.withContext(context).put("u", "x", {}, { verify, ...options });
  const [ada, once] = [{ user: "Adä" }, { idempotencyKey: "context" }];
  for (const [context, instead] of [[ada], [ada, "{}"], [null, "{}"]])
    await assert.rejects(put(through(withHeader("Stele-Context", instead))[0], context), FORGED);
  assert.equal((await put(direct, ada, once)).seq, (await put(direct, ada, once)).seq);
  for (const other of [null, {}]) await assert.rejects(put(direct, other, once), UNVERIFIED);
});

test("a read without a proof refutes nothing", async () => {
  const { status, type, text } = problem(404, "ledger-unknown");
  const unknown = () => new Response(text, { status, headers: { "Content-Type": type } });
  const isDenied = ({ name, cause }) => name === "WriteUnverified" && cause.cause?.code === "ledger-unknown";
  for (const [read, send] of [
    ["version=", unproved],
    ["/proofs/consistency", editing((body) => delete body.extends, fetch)],
  ]) {
    const [ledger] = through(async (url, init) => (url.includes(read) ? unknown() : send(url, init)));
    await ledger.get("u", "x");
    await assert.rejects(ledger.put("u", "x", {}, { verify }), isDenied);
  }
});

test("a cascade is not called forged", async () => {
  const ledger = connect({ trust }).ledger("bank");
  const work = (table, key, id) => async (tx) => {
    if (table) await tx.put(table, key, { id, buyer: id });
    await tx.delete("users", key);
  };
  const keys = [];
  for (const id of [0, 1, 2, 3]) keys.push((await ledger.add("users", { id })).key);
  for (const id of [0, 1]) await ledger.add("carts", { id, buyer: id });
  await ledger.add("orders", { id: 0, buyer: 0 });
  const { revisions } = await transacted(ledger, work(undefined, keys[0]));
  const contents = await Promise.all(revisions.map(async (each) => [each.table, (await shown(each)).data]));
  assert.deepEqual(Object.fromEntries(contents), { users: null, carts: null, orders: { id: 0, buyer: null } });
  for (const [table, id] of [["carts", 1], ["carts", 2], ["orders", 3]])
    await assert.rejects(transacted(ledger, work(table, keys[id], id)), UNVERIFIED);
});
