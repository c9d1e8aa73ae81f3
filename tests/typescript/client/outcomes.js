// A call commits once and whole, and its error says what happened.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import test from "node:test";
import { all, connect, newLedger, problem } from "./support.js";

const direct = await newLedger();
const caught = (call) => call.catch((error) => error);
const reply = ({ status, type = "text/html", text = null }) =>
  new Response(text, { status, headers: { "Content-Type": type } });
const SUCCESSES = [
  { status: 200, text: "<html>\n" },
  { status: 200, type: "application/json", text: "{}" },
  { status: 200 },
  { status: 204 },
];
const FOREIGN = [
  ...SUCCESSES,
  ...[302, 403, 408, 524].map((status) => ({ status })),
  { status: 400, type: "application/problem+json", text: '{"type":"about:blank","status":400}' },
];

/** A client whose requests go to `handle(forward)` if their method and URL match. */
function intercepting(pattern, handle) {
  const intercepted = async (url, init) =>
    pattern.test(`${init.method} ${url}`) ? handle(() => fetch(url, init)) : fetch(url, init);
  return connect({ fetch: intercepted });
}
const via = (pattern, handle) => intercepting(pattern, handle).ledger(direct.name);

async function accounts() {
  const prefix = randomUUID();
  const [a, b] = [`${prefix}-a`, `${prefix}-b`];
  await direct.write([a, b].map((key) => ({ op: "put", table: "t", key, data: { id: key, n: 0 } })));
  return {
    a,
    b,
    debit: (target, options) => target.update("t", a, { add: { n: -1 } }, options),
    credit: (target, options) => target.update("t", b, { add: { n: 1 } }, options),
    balances: () => all(direct.scan("t", { prefix }), (each) => each.data.n),
  };
}

/** A function that starts `task` once, in the context of the caller of `deferred`. */
function deferred(task) {
  let start;
  const done = new Promise((resolve) => (start = resolve)).then(task);
  return () => {
    start();
    return done;
  };
}

test("a response that is not a node's leaves each kind of write in doubt", async () => {
  for (const response of FOREIGN) {
    const client = intercepting(/^(?!GET|POST \S+\/sessions(\?|$))/, () => reply(response));
    const ledger = client.ledger(direct.name);
    const writes = [
      () => ledger.put("t", "k", {}),
      () => ledger.add("t", {}),
      () => ledger.update("t", "k", {}),
      () => ledger.delete("t", "k"),
      () => ledger.write([]),
      () => ledger.query("DELETE FROM t"),
      () => ledger.query("CREATE TABLE u"),
      () => ledger.createTable("u"),
      () => ledger.dropTable("t"),
      () => ledger.transact(() => {}),
      () => client.createLedger("other"),
      () => client.deleteLedger(direct.name),
    ];
    for (const write of writes)
      await assert.rejects(write, { name: "OutcomeUnknown" }, `${write} ${JSON.stringify(response)}`);
  }
});

test("a batch stays in doubt after a proxy's response, and its keys settle it", async () => {
  const text = [0, 1].map((index) => `{"index":${index},"status":200,"headers":{},"body":{}}\n`).join("");
  for (const response of [...FOREIGN, { status: 200, text }]) {
    const { debit, balances } = await accounts();
    let requests = 0;
    const ledger = via(/./, async (forward) => {
      if (requests++) return reply(problem(401, "unauthenticated"));
      await (await forward()).text();
      return reply(response);
    });
    for (const { name, idempotencyKey } of await Promise.all([debit(ledger), debit(ledger)].map(caught))) {
      assert.equal(name, "OutcomeUnknown");
      await debit(direct, { idempotencyKey });
    }
    assert.deepEqual(await balances(), [-2, 0]);
  }
});

test("a step that a proxy has answered prevents the commit, even if its error is caught", async () => {
  const { a, b, credit, debit, balances } = await accounts();
  const steps = [
    (tx) => tx.put("t", a, {}),
    (tx) => tx.delete("t", a),
    debit,
    (tx) => tx.query("DELETE FROM t"),
  ];
  for (const response of [...SUCCESSES, { status: 408 }]) {
    const ledger = via(new RegExp(`${a}|/query`), () => reply(response));
    for (const step of steps) {
      const work = (tx) => credit(tx).then(() => caught(step(tx)));
      await assert.rejects(ledger.transact(work), { mayHaveHappened: false });
    }
  }
  assert.deepEqual(await balances(), [0, 0]);
  for (const hidden of [["x-stele-node"], ["x-stele-node", "x-request-id"]]) {
    const stripping = via(/./, async (forward) => {
      const { body, status, headers } = await forward();
      return new Response(body, { status, headers: [...headers].filter(([name]) => !hidden.includes(name)) });
    });
    await stripping.transact((tx) => tx.put("t", b, { n: hidden.length }));
    assert.deepEqual(await balances(), [0, hidden.length]);
  }
});

test("an unknown commit without a key is not retryable, and names its transaction", async () => {
  const { debit, balances } = await accounts();
  const text = '{"type":"urn:stele:problem:internal-error","status":500,"retryable":true}';
  const ledger = via(/commit/, (forward) => forward().then(() => reply({ ...problem(500), text })));
  let kept;
  const error = await caught(ledger.transact((tx) => debit((kept = tx))));
  assert.deepEqual([error.retryable, error.idempotencyKey, error.tx], [false, undefined, kept.id]);
  assert(error.message.includes(error.tx));
  await assert.rejects(debit(kept), { name: "OutcomeUnknown", tx: error.tx });
  const { idempotencyKey } = await caught(ledger.transact(debit, { idempotencyKey: randomUUID() }));
  await direct.transact(debit, { idempotencyKey });
  assert.deepEqual(await balances(), [-2, 0]);
});

test("a conflict of a repeated commit runs the function again", async () => {
  const { a, debit, credit, balances } = await accounts();
  let commits = 0;
  const ledger = via(/commit/, (forward) =>
    forward().then((sent) => (commits++ ? sent : reply({ status: 502 }))),
  );
  const interfere = deferred(() => debit(direct));
  await ledger.transact((tx) =>
    tx
      .get("t", a)
      .then(interfere)
      .then(() => credit(tx)),
  );
  assert.deepEqual([commits, await balances()], [3, [-1, 1]]);
});

test("generators are refused", async () => {
  for (const work of [function* () {}, async function* () {}]) {
    await assert.rejects(direct.transact(work), { name: "Invalid" });
    await assert.rejects(
      direct.transact((tx) => work(tx)),
      { name: "Invalid" },
    );
  }
});

test("a failed step prevents the commit unless the function has received its error", async () => {
  const { debit, balances } = await accounts();
  const steps = { NotFound: (tx) => tx.delete("t", "none"), Invalid: (tx) => tx.put("t", "k", { n: NaN }) };
  for (const [name, step] of Object.entries(steps)) {
    const forgetful = async (tx) => {
      step(tx);
      await debit(tx);
    };
    await assert.rejects(direct.transact(forgetful), { name });
    await direct.transact((tx) => caught(step(tx).then(String)).then(() => debit(tx)));
  }
  assert.deepEqual(await balances(), [-2, 0]);
});

test("a late step prevents the commit, or learns of it", async () => {
  const { debit, credit, balances } = await accounts();
  let late;
  let kept;
  const hasty = async (tx) => {
    await debit((kept = tx));
    [credit].forEach(async (step) => {
      for (let turns = 0; turns < 100; turns++) await null;
      late = caught(step(tx));
    });
  };
  await assert.rejects(direct.transact(hasty), { name: "Invalid" });
  assert.equal((await late).mayHaveHappened, false);
  await assert.rejects(credit(kept), { name: "Invalid", mayHaveHappened: false });
  const ledger = via(/commit/, (forward) => {
    late = caught(credit(kept));
    return forward();
  });
  await ledger.transact((tx) => debit((kept = tx)));
  for (const { name, mayHaveHappened, committed } of [await late, await caught(credit(kept))])
    assert.deepEqual([name, mayHaveHappened, committed.tx], ["TransactionCommitted", true, kept.id]);
  assert.deepEqual(await balances(), [-1, 0]);
});

test("options are checked or refused", async () => {
  const { a, b, debit, balances } = await accounts();
  const warnings = [];
  const ledger = connect({ onWarning: (text) => warnings.push(text) }).ledger(direct.name);
  const refused = { name: "Invalid" };
  await ledger.transact(async (tx) => {
    const mismatch = { name: "VersionMismatch" };
    await assert.rejects(tx.put("t", a, {}, { ifAbsent: true }), mismatch);
    await assert.rejects(tx.put("t", "none", {}, { ifVersion: 0 }), mismatch);
    await assert.rejects(tx.delete("t", a, { ifVersion: 1 }), mismatch);
    await tx.put("t", `${b}2`, { n: 7 }, { ifAbsent: true });
    await debit(tx, { ifVersion: 0 });
    await assert.rejects(debit(tx, { ifVersion: 0 }), refused);
    await assert.rejects(debit(tx, { idempotencyKey: "k" }), refused);
    await assert.rejects(tx.get("t", a, { version: 0 }), refused);
    await assert.rejects(tx.query("SELECT VALUE 1 FROM [1]", [], { strict: true }), refused);
    assert.throws(() => tx.scan("t", { prefix: a, asOfSeq: 1 }), refused);
  });
  const { readSeq } = await ledger.get("t", a);
  const write = (conditions) => ledger.write([{ op: "put", table: "t", key: a, data: { n: 5 } }], { readSeq, conditions });
  for (const conditions of [[], undefined]) await assert.rejects(write(conditions), refused);
  assert.deepEqual(await balances(), [-1, 0, 7]);
  await write([{ table: "t", key: a }]);
  assert.deepEqual([warnings, await balances()], [[], [5, 0, 7]]);
});

test("a conflicting write outside the transaction happens once", async () => {
  const reads = [
    (tx, a) => tx.get("t", a),
    (tx, a) => all(tx.scan("t", { prefix: a })),
    (tx, a) => tx.query("SELECT * FROM t BY k WHERE k = ?", [a]),
    (tx) => tx.query("SELECT SUM(n) FROM t"),
  ];
  const writes = [
    ({ debit }, ledger) => debit(ledger),
    ({ debit }, ledger) => ledger.transact(debit),
    ({ a }, ledger) => ledger.query("UPDATE t SET n = n - 1 WHERE id = ?", [a]),
    ({ a }, ledger) => ledger.query("UPDATE t SET n = n - 1 WHERE id = ? RETURNING n", [a]),
    ({ debit }) => debit(connect().ledger(direct.name)),
    ({ debit }, ledger) => debit(ledger, { idempotencyKey: randomUUID() }),
  ];
  for (const [row, read] of reads.entries()) {
    for (const [column, write] of writes.entries()) {
      const bank = await accounts();
      let runs = 0;
      const work = async (tx) => {
        runs++;
        await read(tx, bank.a);
        await write(bank, direct);
        await bank.credit(tx);
      };
      await assert.rejects(direct.transact(work), { name: "OwnWriteConflict", mayHaveHappened: true });
      const isCertain = row < 2 && column < 3;
      assert.deepEqual([runs, await bank.balances()], [isCertain ? 1 : 2, [-1, 0]], `${read} ${write}`);
    }
  }
});

test("deliberate writes outside the transaction keep working", async () => {
  const { a, b, debit, credit, balances } = await accounts();
  let runs = 0;
  const beginnings = [
    (tx) => tx.get("t", a).then(() => debit(direct, { idempotencyKey: a })),
    (tx) => tx.get("t", a).then(() => runs++ || debit(connect().ledger(direct.name))),
    (tx) => tx.get("t", `${b}2`).catch(() => direct.put("t", `${b}2`, { n: 7 })),
  ];
  for (const begin of beginnings) await direct.transact((tx) => begin(tx).then(() => credit(tx)));
  assert.deepEqual(await balances(), [-2, 3, 7]);
});

test("a conditional outside write is made once", async () => {
  for (const convert of [
    (key, version) => direct.put("t", key, { n: 5 }, { ifVersion: version }),
    (key, version) => direct.write([{ op: "put", table: "t", key, data: { n: 5 } }], { conditions: [{ table: "t", key, version }] }),
  ]) {
    const { a, debit, balances } = await accounts();
    await direct.transact(async (tx) => {
      const { data, version } = await tx.get("t", a);
      if (data.n === 0) await convert(a, version);
      await debit(tx);
    });
    assert.deepEqual(await balances(), [4, 0]);
  }
});

test("a notice does not stop a program that throws at warnings", async (context) => {
  const logged = context.mock.method(console, "warn", () => {});
  const ledger = connect({ onWarning: assert.fail }).ledger(direct.name);
  const { warnings } = await ledger.query("CREATE TABLE IF NOT EXISTS t (kg INT)");
  assert.deepEqual([warnings.length, logged.mock.callCount()], [1, 1]);
});

test("an outside write is not mistaken for the finished work", async () => {
  const { b, credit } = await accounts();
  const pay = (tx) => tx.get("t", `${b}2`).catch(() => direct.put("t", `${b}2`, {}).then(() => credit(tx)));
  assert.equal((await caught(direct.transact(pay))).code, "own-write-conflict");
});

test("an error admits an outside write", async () => {
  const { debit } = await accounts();
  const error = await caught(direct.transact((tx) => debit(direct).then(() => tx.get("t", "none"))));
  assert.deepEqual([error.code, error.mayHaveHappened], ["not-found", true]);
});

test("another task's write causes a rerun, which does not repeat other outside writes", async () => {
  for (const read of [
    (tx, a) => tx.get("t", a),
    (tx, a) => tx.query("SELECT * FROM t BY k WHERE k = ?", [a]),
  ]) {
    for (const isKeyed of [true, false]) {
      const [{ a, debit, credit, balances }, log] = [await accounts(), await accounts()];
      const interfere = deferred(() => debit(direct));
      const call = direct.transact(async (tx) => {
        await read(tx, a);
        await log.credit(direct, isKeyed ? { idempotencyKey: a } : {});
        await interfere();
        await credit(tx);
      });
      await (isKeyed ? call : assert.rejects(call, { name: "OwnWriteConflict", mayHaveHappened: true }));
      assert.deepEqual([...(await balances()), ...(await log.balances())], [-1, isKeyed ? 1 : 0, 0, 1]);
    }
  }
});
