import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import test from "node:test";
import { Decimal, OutcomeUnknown } from "stele-ledger";
import { all, connect, newLedger, problem, token } from "./support.js";

const direct = await newLedger();
const range = (count) => Array.from({ length: count }, (_, n) => n);
const settled = (calls) => Promise.all(calls.map((call) => call.catch((error) => error)));
const reply = ({ status, type, text }) => new Response(text, { status, headers: { "Content-Type": type } });
const timers = () => process.getActiveResourcesInfo().filter((each) => each === "Timeout").length;

/** A ledger whose requests are recorded. `onBatch(forward, init)` replaces the response to a batch. */
function watched(options = {}, onBatch = (forward) => forward()) {
  const [singles, batches] = [[], []];
  const recording = async (url, init) => {
    if (!url.endsWith("/writes")) return singles.push(url) && fetch(url, init);
    batches.push(JSON.parse(init.body).writes);
    return onBatch(() => fetch(url, init), init);
  };
  return { ledger: connect({ ...options, fetch: recording }).ledger(direct.name), singles, batches };
}

test("concurrent writes leave together, and lone or large ones alone", async () => {
  for (const batchWrites of [undefined, false]) {
    const { ledger, singles, batches } = watched({ batchWrites });
    for (const n of range(3)) await ledger.put("t", "lone", { n });
    assert.deepEqual([singles.length, batches.length], [3, 0]);
    const data = (n) => ({ text: "€".repeat(n === 5 ? 6_000 : n < 70 ? 5_000 : 1) });
    const written = await Promise.all(range(120).map((n) => ledger.put("t", `é?%#${n}`, data(n))));
    for (const [n, { key }] of written.entries()) assert.equal(key, `é?%#${n}`);
    assert.equal(batches.flat().length, batchWrites === false ? 0 : 118);
  }
  assert.throws(() => connect({ batchWrites: "no" }), { code: "invalid-argument" });
});

test("each write has the outcome that it has alone", async () => {
  const outcomes = [];
  for (const batchWrites of [true, false]) {
    const { ledger, batches } = watched({ batchWrites });
    const key = (name) => `${name}-${batchWrites}`;
    const first = {};
    for (const name of "abcd")
      first[name] = await ledger.put("t", key(name), { d: "1" }, { idempotencyKey: key(name) });
    const found = await settled([
      ledger.put("t", key("first"), {}),
      ledger.update("t", key("a"), { add: { d: "0.10" } }),
      ledger.put("t", key("b"), { d: "1" }, { idempotencyKey: key("b") }),
      ledger.put("t", key("c"), {}, { idempotencyKey: key("c") }),
      ledger.put("t", key("c"), {}, { ifVersion: 7 }),
      ledger.delete("t", key("d")),
      ledger.delete("t", "none"),
      ledger.put("t", "bad", { d: "text" }),
      ledger.add("none", {}),
      ledger.write([{ op: "unknown" }]),
      ledger.withContext({ who: "é" }).write([{ op: "put", table: "t", key: key("e"), data: {} }]),
    ]);
    assert.equal(batches.flat().length, batchWrites ? 10 : 0);
    assert(found[1].data.d instanceof Decimal);
    assert.deepEqual(found[2], first.b);
    const [{ context }] = await all(direct.history("t", key("e")));
    const shown = (each) => [Object.keys(each), each.name, each.code, each.problem?.rule, each.version];
    outcomes.push([found.map(shown), JSON.stringify(found[1].data), context]);
  }
  assert.deepEqual(outcomes[0], outcomes[1]);
});

test("commits leave together", async () => {
  const { ledger, batches } = watched();
  let arrived = 0;
  let release;
  const together = new Promise((resolve) => (release = resolve));
  const work = (n) => async (tx) => {
    await tx.put("t", `tx${n}`, { n });
    if (++arrived === 4) release();
    await together;
  };
  await Promise.all(range(4).map((n) => ledger.transact(work(n))));
  assert.equal(batches.flat().length, 3);
  assert.equal((await all(direct.scan("t", { prefix: "tx" }))).length, 4);
});

test("each write keeps its token", async () => {
  const tokens = new AsyncLocalStorage();
  const { ledger } = watched({ token: () => tokens.getStore() });
  const put = (n) => tokens.run(n % 2 ? "wrong" : token, () => ledger.put("t", `token${n}`, {}));
  for (const [n, each] of (await settled(range(8).map(put))).entries())
    assert.equal(each.code ?? each.key, n % 2 ? "unauthenticated" : `token${n}`);
});

test("an abort ends only its own write, which is not sent unless it has left", async () => {
  const [early, late] = [new AbortController(), new AbortController()];
  const { ledger, batches } = watched({}, (forward) => forward().finally(() => late.abort()));
  const before = timers();
  const signals = [undefined, early.signal, late.signal, undefined];
  const calls = settled(signals.map((signal, n) => ledger.put("t", `abort${n}`, {}, { signal })));
  for (const _ of range(50)) await null;
  early.abort();
  const [, unsent, sent, neighbour] = await calls;
  assert.deepEqual([unsent.name, sent.name, neighbour.key], ["AbortError", "OutcomeUnknown", "abort3"]);
  assert.equal(batches.flat().length, 2);
  await assert.rejects(direct.get("t", "abort1"), { name: "NotFound" });
  assert(timers() <= before); // A timer of an earlier test may have ended.
});

test("a write without a response stalls neither neighbours nor later writes", async () => {
  const stuck = new AbortController();
  let request;
  const { ledger } = watched({}, async (forward, init) => {
    request = init.signal;
    const lines = (await (await forward()).text()).replace(/^\{"index":0,.*\n/m, "");
    const start = (stream) => {
      stream.enqueue(Buffer.from(lines));
      request.addEventListener("abort", () => stream.error(request.reason));
    };
    return new Response(new ReadableStream({ start }));
  });
  const [first, slow, neighbour] = [{}, { signal: stuck.signal }, {}].map((each) => ledger.add("t", {}, each));
  await Promise.all([first, neighbour]);
  await ledger.add("t", {});
  stuck.abort();
  await assert.rejects(slow, OutcomeUnknown);
  assert(request.aborted);
});

test("writes apply once when a batch fails or is refused", async () => {
  const endings = [
    [(forward) => forward().then(() => Promise.reject(new TypeError("lost")))],
    [(forward) => forward().then(() => new Response(""))],
    [(forward) => forward().then(() => new Response("", { status: 502 }))],
    [() => reply(problem(429, "rate-limited"))],
    [() => reply(problem(404, "route-unknown")), "pauses"],
    [() => reply(problem(503, "upgrade-incomplete")), "pauses"],
  ];
  for (const [end, pauses] of endings) {
    await direct.put("t", "count", { n: 0 });
    const { ledger, batches } = watched({}, (forward) => (batches.length > 1 ? forward() : end(forward)));
    for (const _ of range(2))
      await Promise.all(range(5).map(() => ledger.update("t", "count", { add: { n: 1 } })));
    assert.equal((await direct.get("t", "count")).data.n, 10);
    assert.equal(batches.length === 1, Boolean(pauses));
  }
});

test("a node that lacks a feature is called too old", async () => {
  for (const [status, code] of [
    [404, "route-unknown"],
    [400, "unknown-parameter"],
  ]) {
    const ledger = connect({ fetch: async () => reply(problem(status, code)) }).ledger("books");
    await assert.rejects(ledger.get("t", "a"), { code, message: /too old/ });
  }
});

test("each write of a failed batch has its own error and key", async () => {
  const cause = { code: "ECONNREFUSED" };
  const refusing = () => Promise.reject(new TypeError("fetch failed", { cause }));
  const ledger = connect({ fetch: refusing, timeoutMs: 50 }).ledger(direct.name);
  const errors = await settled(range(6).map((n) => ledger.add("t", {}, { idempotencyKey: `k${n}` })));
  for (const [n, { name, idempotencyKey, mayHaveHappened }] of errors.entries())
    assert.deepEqual([name, idempotencyKey, mayHaveHappened], ["Unavailable", `k${n}`, false]);
});

test("writes to a key keep their order, whatever their size, kind and fate", async () => {
  const lost = (forward) => forward().then(() => Promise.reject(new TypeError("lost")));
  const faults = {
    none: (forward) => forward(),
    refusals: (forward, _, n) => (n % 3 ? forward() : reply(problem(503, "no-leader"))),
    "lost responses": (forward, _, n) => (n % 3 ? forward() : lost(forward)),
  };
  for (const [name, fault] of Object.entries(faults)) {
    let requests = 0;
    const faulty = async (url, init) => fault(() => fetch(url, init), init, ++requests);
    const ledger = connect({ fetch: faulty }).ledger(direct.name);
    const put = (key, data) => ({ op: "put", table: "t", key, data });
    const kinds = [
      (data) => ledger.put("t", name, data),
      (data) => ledger.update("t", name, { set: data }),
      (data) => ledger.write([put("shared", data), put(name, data)]),
      () => ledger.delete("t", name),
    ];
    const data = (n) => ({ pad: n % 13 === 6 ? "x".repeat(20_000) : "" });
    const seqs = (await Promise.all(range(40).map((n) => kinds[n % 4](data(n))))).map((each) => each.seq);
    assert.deepEqual(seqs, seqs.toSorted((a, b) => a - b), name);
    if (name === "none") assert(requests < 10);
  }
});

test("a write that is aborted while it waits lets no later one pass, and other keys go on", async () => {
  let release;
  const released = new Promise((resolve) => (release = resolve));
  const delaying = async (url, init) => {
    if (init.body.includes("slow")) await released;
    return fetch(url, init);
  };
  const ledger = connect({ fetch: delaying }).ledger(direct.name);
  const aborted = new AbortController();
  const first = ledger.put("t", "waits", { slow: "x".repeat(20_000) });
  const second = ledger.put("t", "waits", {}, { signal: aborted.signal });
  const third = ledger.put("t", "waits", {});
  await ledger.put("t", "other", {});
  aborted.abort();
  await assert.rejects(second, { name: "AbortError" });
  await ledger.put("t", "other", {});
  release();
  assert.deepEqual([(await first).version, (await third).version], [0, 1]);
});
