// calls.mjs LEDGER CALL: the TypeScript client's side of program.py.
import { createInterface } from "node:readline";
import { Client, SteleError } from "stele-ledger";

const [name, call] = process.argv.slice(2);
const add = { n: 1 };
const calls = {
  write: (ledger, names) => ledger.write(names.map((key) => ({ op: "update", table: "t", key, add }))),
  transact: (ledger, [first, second]) =>
    ledger.transact(async (tx) => {
      await tx.put("t", first, { name: first, n: 1 });
      await tx.update("t", second, { add });
    }),
};

async function claim(order) {
  const client = new Client(order.url, { timeoutMs: order.timeout_s * 1000 });
  try {
    await calls[call](client.ledger(name), order.names);
    return ["all", "success"];
  } catch (error) {
    if (!(error instanceof SteleError)) throw error;
    return [error.mayHaveHappened ? "unknown" : "nothing", String(error)];
  }
}

createInterface({ input: process.stdin }).on("line", async (line) => {
  const order = JSON.parse(line);
  console.log(JSON.stringify([order.id, ...(await claim(order))]));
});
