// Migrates with Prisma, and works with its client. The database is in PGHOST and its like.

import { readFileSync } from "node:fs";
import { PrismaPg } from "@prisma/adapter-pg";
import generated from "./client/index.js";
import { deploy, pull, push, reset, script } from "./schema_engine.mjs";

const print = (value) => console.log(JSON.stringify(value, (_, v) => (typeof v === "bigint" ? `${v}` : v)));
const failure = (promise) => promise.catch((error) => print(error.code ?? error.message));
const schema = readFileSync(new URL("schema.prisma", import.meta.url), "utf8");

const first = await script(schema);
print(await deploy(schema, [first]));
print(await deploy(schema, [first]));
print(await push(schema));

const db = new generated.PrismaClient({ adapter: new PrismaPg({}) });
const omit = { id: true, created: true, updated: true };
const tags = { connectOrCreate: { where: { name: "new" }, create: { name: "new" } } };
const accounts = { create: [{ balance: "100.25", tags }, { name: "savings" }] };
const ada = { email: "ada@example.com", role: "OWNER", nicks: ["A"], profile: { town: "Ulm", ids: [1] }, accounts };
print(await db.user.create({ data: { ...ada, photo: Buffer.from([0, 255]) }, omit }));
await failure(db.user.create({ data: ada }));
await failure(db.account.create({ data: { ownerId: crypto.randomUUID() } }));
const zoe = { email: "zoë@example.com" };
for (const _ of [1, 2]) print(await db.user.upsert({ where: zoe, create: zoe, update: { nicks: { push: "Z" } }, omit }));
const entries = [1, 2, 3].map((amount) => ({ amount, accountId: 1, due: new Date(`2026-03-0${amount}`) }));
print(await db.entry.createManyAndReturn({ data: entries, skipDuplicates: true }));

// None of these transactions is retried.
const deposit = () =>
  db.$transaction(
    async (tx) => {
      await tx.account.update({ where: { id: 1 }, data: { balance: { increment: "0.1" } } });
      await tx.entry.create({ data: { amount: "0.1", accountId: 1 } });
    },
    { maxWait: 60_000, timeout: 60_000 },
  );
await Promise.all(Array.from({ length: 12 }, () => failure(deposit())));
const double = db.account.updateMany({ data: { rate: { multiply: 2 } } });
print(await db.$transaction([double, db.entry.count()], { isolationLevel: "Serializable" }));

const include = { tags: true, _count: true, entries: { take: 2, orderBy: { id: "asc" } } };
print(await db.account.findMany({ include, omit: { ownerId: true }, orderBy: { id: "asc" } }));
print(await db.entry.groupBy({ by: "accountId", _sum: { amount: true }, _avg: { amount: true } }));
print(await db.entry.findMany({ cursor: { id: 2 }, take: 2, orderBy: { id: "asc" } }));
for (const where of [
  { role: { in: ["OWNER"] } },
  { email: { contains: "ZOË", mode: "insensitive" } },
  { nicks: { has: "Z" } },
  { nicks: { isEmpty: true } },
  { profile: { path: ["town"], equals: "Ulm" } },
  { profile: { path: ["town"], string_starts_with: "U" } },
  { profile: { path: ["ids"], array_contains: [1] } },
  { profile: { path: ["ids", "0"], gt: 0 } },
  { accounts: { some: { tags: { none: {} }, balance: { lt: 1 } } } },
]) {
  print(await db.user.findMany({ where, select: { email: true }, orderBy: { role: "desc" } }));
}

const changed = schema
  .replace("  OWNER\n", "  OWNER\n  AUDITOR\n")
  .replace("@db.VarChar(80)", "@db.VarChar(200)\n  limit Int @default(5)")
  .replace('@default("main")', '@default("giro")')
  .replace("@@index([accountId, due(sort: Desc)])", "@@index([due])");
for (const each of [changed, changed, schema, schema]) print(await push(each));
console.log((await pull(schema)).schema.files[0].content);

await db.user.delete({ where: { email: ada.email } });
print([await db.account.count(), await db.entry.count({ where: { accountId: null } })]);
await db.$disconnect();

// `migrate dev` does this to its shadow database.
await reset(schema);
print(await deploy(schema, [first]));
