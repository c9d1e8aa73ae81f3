"""Write a data frame, append to it, replace it, and read it in chunks."""

import pandas as pd
import sqlalchemy

ROWS = 1_100

frame = pd.DataFrame(
    {
        "amount": [n / 8 if n % 7 else None for n in range(ROWS)],
        "Note": [f"it's №{n}" for n in range(ROWS)],
        "paid": [n % 2 == 0 for n in range(ROWS)],
        "due": pd.date_range("2026-03-28", periods=ROWS, freq="h"),
        "booked": pd.date_range("2026-03-28", periods=ROWS, freq="h", tz="Europe/Berlin"),
    }
)
for driver in ("psycopg2", "psycopg"):
    engine = sqlalchemy.create_engine(f"postgresql+{driver}://")
    print(frame.head(3).to_sql("invoices", engine, if_exists="replace"))
    print(frame.to_sql("invoices", engine, if_exists="append", method=None if "2" in driver else "multi"))
    with engine.connect().execution_options(stream_results=True) as connection:
        for chunk in pd.read_sql('SELECT * FROM invoices ORDER BY "index"', connection, chunksize=500):
            print(chunk.dtypes.to_dict(), chunk.to_csv())
    print(pd.read_sql_table("invoices", engine).dtypes.to_dict())

    # With the padding, the rows exceed a transaction.
    options = {"options": "-c stele.commit_in_parts=on"}
    in_parts = sqlalchemy.create_engine(f"postgresql+{driver}://", connect_args=options)
    wide = frame[["amount"]].assign(padding="x" * 4_000)
    print(wide.to_sql("wide", in_parts, if_exists="replace", chunksize=200))
    print(pd.read_sql("SELECT count(*), sum(amount) FROM wide", in_parts).to_csv())
