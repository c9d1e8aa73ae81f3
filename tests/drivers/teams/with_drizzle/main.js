// A payments service in Drizzle. ../test_story.py describes its commands.
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";
import { desc, eq, sql } from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import { migrate } from "drizzle-orm/node-postgres/migrator";
import { accounts, payments } from "./schema.js";

const RETRYABLE = ["40001", "08007", "57P03"];
const db = drizzle({ connection: {} });

// Drizzle wraps the driver's error.
const codeOf = (error) => (error.cause ?? error).code;

async function* orders() {
  for await (const line of createInterface({ input: process.stdin })) {
    const order = JSON.parse(line);
    yield { ...order, created: new Date(order.created) };
  }
}

async function book(tx, payment) {
  const created = await tx.insert(payments).values(payment).onConflictDoNothing().returning();
  if (created.length === 0) return;
  const changes = [[payment.payer, `-${payment.amount}`], [payment.payee, payment.amount]];
  for (const [id, change] of changes.sort(([a], [b]) => a - b)) {
    await tx.update(accounts).set({ balance: sql`${accounts.balance} + ${change}` }).where(eq(accounts.id, id));
  }
}

async function pay(payment) {
  for (;;) {
    try {
      return await db.transaction((tx) => book(tx, payment));
    } catch (error) {
      if (!RETRYABLE.includes(codeOf(error))) throw error;
      await setTimeout(Math.random() * 100);
    }
  }
}

const commands = {
  generate(number) {
    execFileSync("node_modules/.bin/drizzle-kit", ["generate", "--name", "step"], { stdio: ["ignore", 2, 2] });
    console.log(readFileSync(`migrations/${number.padStart(4, "0")}_step.sql`, "utf8"));
  },
  migrate: () => migrate(db, { migrationsFolder: "migrations" }),
  async open(...names) {
    for (const name of names) {
      const [account] = await db.insert(accounts).values({ name }).returning();
      console.log(`${account.id}`);
    }
  },
  async load() {
    const rows = [];
    for await (const payment of orders()) rows.push(payment);
    await db.insert(payments).values(rows);
  },
  async pay() {
    const waiting = orders();
    const work = async () => {
      for await (const payment of waiting) {
        await pay(payment);
        console.log(payment.id);
      }
    };
    await Promise.all(Array.from({ length: 4 }, work));
  },
  nested: () =>
    db.transaction(async (tx) => {
      await tx.insert(accounts).values({ name: "outer" });
      await tx
        .transaction(async (inner) => {
          await inner.insert(accounts).values({ name: "inner" });
          await inner.insert(accounts).values({ name: "outer" });
        })
        .catch((error) => console.log(codeOf(error)));
      await tx.insert(accounts).values({ name: "after" });
    }),
  async page() {
    const joined = db.select().from(payments).innerJoin(accounts, eq(accounts.id, payments.payer));
    for (const { payments: each, accounts: payer } of await joined.orderBy(desc(payments.created)).limit(10)) {
      console.log(`${each.id} ${payer.name} ${each.amount} ${each.created / 1000}`);
    }
  },
  async history(id) {
    const { rows } = await db.execute(
      sql`SELECT h.data.balance FROM history(accounts) h WHERE h.metadata.id = ${id} ORDER BY h.metadata.version`,
    );
    for (const row of rows) console.log(row.balance);
  },
  async receipt(id) {
    const { rows } = await db.execute(sql`SELECT stele_receipt('payments', ${id}) AS receipt`);
    console.log(rows[0].receipt);
  },
};

const [command, ...rest] = process.argv.slice(2);
await commands[command](...rest);
await db.$client.end();
