// Applies two migrations, uses their tables, and takes one back.
import knex from "knex";

const migrations = {
  first: {
    up: (db) =>
      db.schema.createTable("users", (table) => {
        table.increments();
        table.string("email").notNullable().unique();
        table.boolean("active").defaultTo(true);
        table.json("profile");
        table.timestamps(true, true);
      }),
    down: (db) => db.schema.dropTable("users"),
  },
  second: {
    up: (db) =>
      db.schema
        .createTable("payments", (table) => {
          table.bigIncrements();
          table.integer("user_id").notNullable().references("users.id").index();
          table.decimal("amount", 12, 2).checkPositive();
          table.enu("state", ["open", "paid"]).defaultTo("open");
        })
        .alterTable("users", (table) => table.string("phone", 20)),
    down: (db) => db.schema.dropTable("payments").alterTable("users", (table) => table.dropColumn("phone")),
  },
};
const migrationSource = {
  getMigrations: async () => Object.keys(migrations),
  getMigrationName: (name) => name,
  getMigration: async (name) => migrations[name],
};
const db = knex({ client: "pg", connection: {}, migrations: { migrationSource } });
const show = (value) => console.log(JSON.stringify(value));

show(await db.migrate.up());
show(await db("users").insert([{ email: "ada", profile: { z: 1, a: 2 } }, { email: "zoë" }], ["id", "active"]));
show(await db.migrate.latest());
await db.transaction((tx) => tx("payments").insert({ user_id: 2, amount: "0.10" }));
show(await db("users").leftJoin("payments", "user_id", "users.id").select("email", "profile", "amount", "state").orderBy("email"));
for (const [name, { type, maxLength, nullable }] of Object.entries(await db("users").columnInfo())) {
  show([name, type, maxLength, nullable]);
}
show(await db.migrate.rollback());
show([await db.schema.hasTable("payments"), await db.schema.hasColumn("users", "phone"), await db.migrate.currentVersion()]);
await db.destroy();
