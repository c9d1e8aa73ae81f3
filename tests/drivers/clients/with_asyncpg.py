import asyncio
from datetime import date, datetime
from decimal import Decimal

import asyncpg

BOOKED = datetime.fromisoformat("2026-03-29 03:30:00.123456+02:00")


async def transfer(pool, number, source, target, amount):
    async with pool.acquire() as connection, connection.transaction():
        values = number, source, target, amount, BOOKED, date(2026, 4, 1)
        await connection.execute("INSERT INTO transfers VALUES ($1, $2, $3, $4, $5, $6)", *values)
        await connection.execute("UPDATE accounts SET balance = balance - $1 WHERE id = $2", amount, source)
        await connection.execute("UPDATE accounts SET balance = balance + $1 WHERE id = $2", amount, target)


async def main():
    async with asyncpg.create_pool(min_size=2, max_size=2) as pool:
        for number in range(1, 8):
            await transfer(pool, number, 1, 2, Decimal("0.10"))
        for refused in ((8, 2, 1, Decimal(1)), (7, 1, 2, Decimal(1))):
            try:
                await transfer(pool, *refused)
            except asyncpg.PostgresError as error:
                print(error.sqlstate)
        accounts = "SELECT id, owner, balance FROM accounts WHERE id = ANY($1) ORDER BY id"
        for row in await pool.fetch(accounts, [1, 2]):
            print(*row, sep="|")
        amount, booked, due = await pool.fetchrow(
            "SELECT amount, booked, due FROM transfers WHERE id = $1", 7
        )
        print(amount, f"{booked:%F %T.%f}+00", due, sep="|")


asyncio.run(main())
