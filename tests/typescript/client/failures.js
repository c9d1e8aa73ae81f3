import assert from "node:assert/strict";
import test from "node:test";
import { OutcomeUnknown, ServerFailed, Unavailable } from "stele-ledger";
import { all, connect, endpoint, newLedger, problem, proxy, token } from "./support.js";

const direct = await newLedger();
await direct.put("t", "k", { n: 0 });
const via = (...urls) => connect({}, urls).ledger(direct.name);
const count = async () => (await direct.get("t", "k")).data.n;
const increment = (ledger, ...options) => ledger.update("t", "k", { add: { n: 1 } }, ...options);
const never = () => new Promise(() => {});

test("a write whose response is lost applies once", async (t) => {
  const writes = [
    [/documents/, increment],
    [/query/, (ledger) => ledger.query("-- SELECT\nupdate t SET n = n + 1")],
    [
      /query/,
      (ledger) =>
        ledger.query("WITH a AS (SELECT VALUE ')' FROM [1]), b AS (SELECT * FROM a) UPDATE t SET n = n + 1"),
    ],
    [/commit/, (ledger) => ledger.transact(increment)],
    [/documents/, (ledger) => ledger.transact((tx) => increment(tx).catch(() => increment(tx)))],
  ];
  for (const instead of [undefined, { status: 502 }, problem(503, "outcome-unknown")]) {
    for (const [path, write] of writes) {
      const lossy = await proxy(t, (forward, { url }) =>
        forward().then((reply) => (path.test(url) ? instead : reply)),
      );
      const before = await count();
      await write(via(lossy.url, endpoint));
      assert.equal(await count(), before + 1);
    }
  }
});

test("an unknown outcome has the key that settles it", async (t) => {
  const endings = [
    (controller) => controller.abort(),
    () => ({ status: 200, text: "<html>" }),
    () => ({ status: 500 }),
    (_, lossy) => void (lossy.handle = () => problem(401, "unauthenticated")),
  ];
  for (const end of endings) {
    const controller = new AbortController();
    const lossy = await proxy(t, (forward) => forward().then(() => end(controller, lossy)));
    const before = await count();
    const error = await increment(via(lossy.url), { signal: controller.signal }).catch((thrown) => thrown);
    assert(error instanceof OutcomeUnknown, error);
    await increment(direct, { idempotencyKey: error.idempotencyKey });
    assert.equal(await count(), before + 1);
  }
});

test("an unknown commit has the id that settles it", async (t) => {
  const lossy = await proxy(t, (forward, { url }) =>
    forward().then((reply) => (/commit/.test(url) ? { status: 500 } : reply)),
  );
  const error = await via(lossy.url)
    .transact(increment)
    .catch((thrown) => thrown);
  assert.equal((await direct.outcome(error.tx)).status, "committed");
});

test("a definition is not repeated", async (t) => {
  const lossy = await proxy(t, (forward, { method }) => method === "GET" && forward());
  await assert.rejects(via(lossy.url, endpoint).query("DROP TABLE t"), OutcomeUnknown);
  assert.equal((await direct.table("t")).state, "active");
});

test("only a write that was sent has an unknown outcome", async (t) => {
  const options = { timeoutMs: 100 };
  const hung = await proxy(t, never);
  const ledger = via(hung.url, endpoint);
  await assert.rejects(increment(ledger, { signal: AbortSignal.abort() }), { name: "AbortError" });
  await assert.rejects(increment(ledger, options), OutcomeUnknown);
  await increment(ledger, { timeoutMs: 11_000 });
  await assert.rejects(via(hung.url).get("t", "k", options), Unavailable);
  await assert.rejects(increment(connect({ token: never }).ledger("x"), options), Unavailable);
  const closed = await proxy(t);
  closed.close();
  const refusing = await proxy(t, () => ({
    ...problem(429, "rate-limited"),
    headers: { "Retry-After": "10" },
  }));
  await assert.rejects(increment(via(closed.url, refusing.url), { timeoutMs: 9_000 }), {
    code: "rate-limited",
    mayHaveHappened: false,
  });
});

test("a proxy's page is no absence, and its redirect is not followed", async (t) => {
  for (const status of [404, 307]) {
    const wrong = await proxy(t, (_, { url }) => ({ status, headers: { Location: endpoint + url } }));
    await assert.rejects(via(wrong.url).get("t", "k"), ServerFailed);
  }
});

test("truncated rows are an error", async (t) => {
  const cut = await proxy(t, () => ({ status: 200, text: '{"row":1}\n' }));
  await assert.rejects(all(via(cut.url).rows("SELECT * FROM t")), Unavailable);
});

test("a stream fails over from where it began, and refuses a gap", async (t) => {
  const expired = `event: problem\ndata: ${problem(401, "unauthenticated").text}\n\n`;
  const begun = "retry: 1000\nid: 1\n\n";
  for (const end of ['id: 2\ndata: {"se', expired]) {
    const cut = await proxy(t, () => ({ status: 200, text: begun + end }));
    const changes = connect({ token: () => token }, [cut.url, endpoint])
      .ledger(direct.name)
      .changes();
    assert.equal((await changes.next()).value.seq, 2);
    await changes.return();
  }
  const gap = await proxy(t, () => ({
    status: 200,
    text: `${begun}id: 3\ndata: {"seq":3,"revisions":[]}\n\n`,
  }));
  await assert.rejects(via(gap.url).changes().next(), { code: "broken-chain" });
});

test("one signal aborts running and waiting calls, and frees their places", async (t) => {
  const controller = new AbortController();
  const hung = await proxy(t, () => never(controller.abort()));
  const ledger = via(hung.url);
  const calls = Array.from({ length: 200 }, () => ledger.get("t", "k", { signal: controller.signal }));
  await Promise.all(calls.map((call) => assert.rejects(call, { name: "AbortError" })));
  hung.handle = (forward) => forward();
  assert.equal((await ledger.get("t", "k")).key, "k");
});
