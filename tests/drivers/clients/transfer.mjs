import pg from "pg";

// JavaScript's dates have only milliseconds, so times stay text.
for (const type of ["TIMESTAMPTZ", "DATE"]) pg.types.setTypeParser(pg.types.builtins[type], String);
const client = new pg.Client();
await client.connect();

async function transfer(id, source, target, amount) {
  await client.query("BEGIN");
  try {
    const values = [id, source, target, amount, "2026-03-29T03:30:00.123456+02:00", "2026-04-01"];
    await client.query("INSERT INTO transfers VALUES ($1, $2, $3, $4, $5, $6)", values);
    await client.query("UPDATE accounts SET balance = balance - $1 WHERE id = $2", [amount, source]);
    await client.query("UPDATE accounts SET balance = balance + $1 WHERE id = $2", [amount, target]);
    await client.query("COMMIT");
  } catch (error) {
    console.log(error.code);
    await client.query("ROLLBACK");
  }
}

async function show(text, values) {
  for (const row of (await client.query({ text, values, rowMode: "array" })).rows) console.log(row.join("|"));
}

for (let id = 1; id <= 7; id++) await transfer(id, 1, 2, "0.10");
await transfer(8, 2, 1, 1);
await transfer(7, 1, 2, 1);
await show("SELECT id, owner, balance FROM accounts ORDER BY id");
await show("SELECT amount, booked, due FROM transfers WHERE id = $1", [7]);
await client.end();
