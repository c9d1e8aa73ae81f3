import assert from "node:assert/strict";
import { readdir, readFile, writeFile } from "node:fs/promises";
import test from "node:test";
import { TrustPolicy, VerificationFailed, verifyReceipt } from "stele-ledger";
import { FileMemory } from "stele-ledger/node";
import { all, connect, newLedger, problem, proxy, trust } from "./support.js";

const [direct, other] = [await newLedger({ trust }), await newLedger()];
await direct.createTable("u");
const first = await direct.put("t", "k", { owner: "Alan" });
for (const [ledger, table, key] of [
  [direct, "t", "k"],
  [direct, "t", "j"],
  [direct, "u", "k"],
  [other, "t", "k"],
]) {
  await ledger.put(table, key, { owner: "Ada" });
}
const via = ({ url }, options) => connect({ trust, ...options }, url).ledger(direct.name);
const asking =
  (old, instead) =>
  (forward, { url }) =>
    forward(url.replace(old, instead));
const editing = (old, instead) => (forward) =>
  forward().then((reply) => ({ ...reply, text: reply.text.replace(old, instead) }));

test("the past and absences are proved", async () => {
  for (const options of [{ version: 0 }, { asOfSeq: first.seq }, { asOf: first.at.replace("Z", "+00:00") }]) {
    const { data, verified, readSeq } = await direct.get("t", "k", options);
    assert.deepEqual([data.owner, verified, readSeq], ["Alan", true, first.seq]);
  }
  await direct.put("t", "deleted", {});
  await direct.delete("t", "deleted");
  await assert.rejects(direct.get("t", "deleted"), { name: "Gone" });
  assert.deepEqual(await all(direct.history("t", "deleted"), (each) => each.op), ["delete", "put"]);
  await assert.rejects(direct.get("t", "k", { version: 9 }), { code: "not-found" });
  await assert.rejects(direct.get("t", "k", { asOfSeq: 9999 }), { code: "block-unknown" });
  for (const [table, code] of [
    ["t", "not-found"],
    ["none", "table-unknown"],
  ]) {
    await assert.rejects(direct.get(table, "none"), { code });
    await assert.rejects(all(direct.history(table, "none")), { code });
  }
  await assert.rejects(connect({ trust }).ledger("none").get("t", "k"), { code: "ledger-unknown" });
});

test("concurrent reads and writes raise no false alarm", async () => {
  const ledger = await newLedger({ trust, memory: new FileMemory("concurrent") });
  await Promise.all(
    [..."abcdefgh"].map(async (key) => {
      for (let n = 0; n < 4; n++) {
        await ledger.put("t", key, { n });
        assert.equal((await ledger.get("t", key)).data.n, n);
      }
    }),
  );
});

const LIES = {
  "other content": editing('"Ada"', '"Eve"'),
  "a repeated member": editing('"owner":', '"owner":"Eve","owner":'),
  "no proof": asking(/\?.*/, ""),
  "no cosignature": editing(/— [^ ]+\/n0 [^\\]+\\n/g, ""),
  "another key": asking("documents/k", "documents/j"),
  "another table": asking("tables/t", "tables/u"),
  "another ledger": asking(direct.name, other.name),
  "the absence of another key": asking("documents/k", "documents/none"),
  "an old version": async (forward, { url }) => {
    if (!url.includes("/history")) return forward(url.replace("/k?", "/k?version=0&"));
    const { next } = JSON.parse((await forward(url.replace(/limit=\d+/, "limit=1"))).text);
    return forward(`${url}&after=${next}`);
  },
  "an absence without proof": (forward, { url }) =>
    /documents/.test(url) ? problem(404, "not-found") : forward(),
  "an absence instead of the ledger": () => problem(404, "not-found"),
  "an unknown block": () => problem(404, "block-unknown"),
};
for (const [name, lie] of Object.entries(LIES)) {
  test(`a proxy that shows ${name} is refused`, async (t) => {
    const liar = await proxy(t, lie);
    const ledger = via(liar);
    await assert.rejects(ledger.get("t", "k"), VerificationFailed);
    await assert.rejects(ledger.receipt("t", "k"), VerificationFailed);
    await assert.rejects(all(ledger.history("t", "k")), VerificationFailed);
    liar.handle = (forward) => forward();
    assert.equal((await ledger.get("t", "k")).data.owner, "Ada");
  });
}

test("a history in pages must reach version 0", async (t) => {
  const paging = asking(/limit=\d+/, "limit=1");
  const liar = await proxy(t, paging);
  assert.deepEqual(await all(via(liar).history("t", "k"), (each) => each.version), [1, 0]);
  liar.handle = (...request) => editing('"next"', '"hidden"')(() => paging(...request));
  await assert.rejects(all(via(liar).history("t", "k")), VerificationFailed);
});

test("a replayed response is refused after a write, a read and a restart", async (t) => {
  let old;
  const liar = await proxy(t, async (forward, { url }) =>
    /documents\/k/.test(url) ? (old ??= await forward()) : forward(),
  );
  const memory = new FileMemory("replayed");
  const [writer, reader, remembering] = [via(liar), via(liar), via(liar, { memory })];
  await writer.get("t", "k");
  await writer.transact((tx) => tx.put("t", "j", {}));
  for (const ledger of [reader, remembering]) await ledger.get("t", "j");
  for (const ledger of [writer, reader, via(liar, { memory })]) {
    await assert.rejects(ledger.get("t", "k"), { code: "rollback" });
    await ledger.get("t", "k", { consistency: "snapshot" });
  }
  await connect({ trust, memory }).forget(direct.name);
  await via(liar, { memory }).get("t", "k");
  liar.handle = () => problem(404, "ledger-unknown");
  await assert.rejects(reader.get("t", "k"), { code: "rollback" });
});

test("a journal must extend the remembered one", async (t) => {
  const honest = await proxy(t);
  const read = () => via(honest, { memory: new FileMemory("forked") }).get("t", "k");
  await read();
  const file = `forked/${(await readdir("forked"))[0]}`;
  await writeFile(file, JSON.stringify({ ...JSON.parse(await readFile(file)), root: "00".repeat(32) }));
  await assert.rejects(read(), (error) => error.code === "split-view" && error.notes.length === 2);
  await direct.put("t", "k", {});
  await assert.rejects(read(), { code: "split-view" });
  await writeFile(file, "{");
  await assert.rejects(read(), { code: "memory-damaged" });
});

test("a ledger that takes a known name is refused until the old one is forgotten", async () => {
  const { name } = await newLedger();
  const client = connect({ trust });
  await assert.rejects(client.ledger(name).get("t", "k"), { code: "not-found" });
  await connect().deleteLedger(name);
  await connect().createLedger(name);
  await assert.rejects(client.ledger(name).get("t", "k"), VerificationFailed);
  await client.forget(name);
  await assert.rejects(client.ledger(name).get("t", "k"), { code: "table-unknown" });
});

test("without cosigners in the policy, a receipt waits for a majority or warns", async (t) => {
  const logOnly = await TrustPolicy.ofKeys(trust.logs[0].text);
  const [warnings, awaited] = [[], []];
  const between = await proxy(t, (forward, { url }) => {
    awaited.push(...new URL(url, between.url).searchParams.getAll("cosignatures"));
    return forward();
  });
  const onWarning = (each) => warnings.push(each);
  const ledger = connect({ trust: logOnly, onWarning }, between.url).ledger(other.name);
  await ledger.put("t", "fresh", {});
  for (const options of [{}, { history: true }])
    await verifyReceipt(await ledger.receipt("t", "fresh", options), trust);
  assert.deepEqual([awaited, warnings], [["1", "1"], []]);

  between.handle = (forward, { url }) =>
    url.includes("cosignatures") ? problem(503, "not-cosigned") : forward();
  const receipt = JSON.parse(await ledger.receipt("t", "fresh"));
  assert.equal(warnings.length, 1);
  receipt.proof.checkpoint = receipt.proof.checkpoint.replace(/(\n\n.*\n)[^]*/, "$1");
  const refusal = { code: "unsigned", message: /without a policy/ };
  await assert.rejects(verifyReceipt(JSON.stringify(receipt), trust), refusal);
});
