// Transfers of both kinds and a change stream, for Node.js and browsers alike.
import { Client, Decimal, TrustPolicy } from "stele-ledger";

/** `kill` ends the leader, while transfers are under way. */
export async function transfers({ endpoints, policy, count }, kill, memory) {
  const bank = new Client(endpoints, { trust: await TrustPolicy.parse(policy), memory }).ledger("bank");
  const amount = new Decimal("0.01");
  await bank.createTable("accounts", { fields: ["balance DECIMAL(38, 2)"] });
  await bank.createTable("postings");
  await bank.put("accounts", "a", { balance: "90000000000000000.00" });
  await bank.put("accounts", "b", { balance: "0" });
  await bank.get("accounts", "a");

  const inOneRequest = (key) =>
    bank.write([
      { op: "update", table: "accounts", key: "a", add: { balance: amount.negated() } },
      { op: "update", table: "accounts", key: "b", add: { balance: amount } },
      { op: "put", table: "postings", key, data: { amount } },
    ]);
  const interactively = (key) =>
    bank.transact(async (tx) => {
      const { balance } = (await tx.get("accounts", "a")).data;
      await tx.put("accounts", "a", { balance: balance.minus(amount) });
      await tx.update("accounts", "b", { add: { balance: amount } });
      await tx.put("postings", key, { amount });
    });
  let next = 0;
  async function work() {
    while (next < count) {
      const number = next++;
      if (number === count / 2) await kill();
      await (number % 3 ? inOneRequest : interactively)(String(number));
    }
  }
  const streamed = [];
  async function follow() {
    for await (const change of bank.changes({ tables: ["postings"], fromSeq: 0 })) {
      streamed.push(...change.revisions.map((each) => Number(each.key)));
      if (streamed.length >= count) return;
    }
  }
  await Promise.all([follow(), work(), work(), work(), work()]);
  const accounts = [await bank.get("accounts", "a"), await bank.get("accounts", "b")];
  return {
    streamed,
    accounts: accounts.map((each) => [String(each.data.balance), each.version, each.verified]),
    receipt: await bank.receipt("accounts", "b"),
    answer: (await bank.query("SELECT COUNT(*) AS n FROM postings", [], { cosigned: true })).receipt,
  };
}
