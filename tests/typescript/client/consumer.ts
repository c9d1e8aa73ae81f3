// Only compiled: the package's types accept a browser's program and catch its mistakes.
import { Client, type Decimal, type Document, OutcomeUnknown, TrustPolicy } from "stele-ledger";

interface Account {
  balance: Decimal;
}

const trust = await TrustPolicy.parse("");
const bank = new Client([], { trust, memory: localStorage, token: async () => "", fetch }).ledger("bank");
const account: Document<Account> = await bank.get<Account>("accounts", "a", { signal: undefined });
await bank.put("accounts", "a", account.data).catch((error: unknown) => {
  if (!(error instanceof OutcomeUnknown)) throw error;
  return bank.put("accounts", "a", account.data, { idempotencyKey: error.idempotencyKey });
});
// @ts-expect-error A put needs data.
await bank.write([{ op: "put", table: "accounts", key: "a" }]);
// @ts-expect-error A Decimal is no number.
account.data.balance * 2;
// @ts-expect-error The result is that of the function.
(await bank.transact(async () => "text")) satisfies number;
