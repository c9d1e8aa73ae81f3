import * as pg from "drizzle-orm/pg-core";

export const accounts = pg.pgTable("accounts", {
  id: pg.integer().primaryKey().generatedAlwaysAsIdentity(),
  name: pg.varchar({ length: 40 }).notNull().unique(),
  balance: pg.numeric({ precision: 12, scale: 2 }).notNull().default("0"),
  fax: pg.text(),
});

export const payments = pg.pgTable(
  "payments",
  {
    id: pg.uuid().primaryKey(),
    payer: pg.integer("payer_id").notNull().references(() => accounts.id),
    payee: pg.integer("payee_id").notNull().references(() => accounts.id),
    amount: pg.numeric({ precision: 12, scale: 2 }).notNull(),
    memo: pg.varchar({ length: 40 }),
    created: pg.timestamp("created_at", { withTimezone: true }).notNull().defaultNow(),
  },
  (table) => [],
);
