"""Run the commands for Delta Lake, and read their tables as other programs do."""

import pyarrow as pa
import pyarrow.parquet as pq
from deltalake import DeltaTable, QueryBuilder

from tests.commands import stele
from tests.forks import running_stele


def sink(ledger, lake, *options, code=0):
    done = stele("sink", "delta", ledger.name, lake, "--once", *options)
    assert done.code == code, done.err
    return done


def differences(ledger, lake):
    done = stele("sink", "compare", ledger.name, lake, "-o", "json")
    assert done.out, done.err
    found = {kind: done.json[kind] for kind in ("missing", "extra", "altered") if done.json[kind]}
    assert done.code == (6 if found else 0)
    return found


def rows(table, *columns):
    query = QueryBuilder().register("t", DeltaTable(table)).execute("SELECT * FROM t ORDER BY 1, 2, 4")
    return [tuple(row[name] for name in columns) for row in pa.table(query.read_all()).to_pylist()]


def holds(content, text):
    """Whether a file has the text, also in compressed form."""
    if content.endswith(b"PAR1") and text in str(pq.ParquetFile(pa.BufferReader(content)).read().to_pylist()):
        return True
    return text.encode() in content


def files_with(lake, text):
    return [each for each in lake.rglob("*") if each.is_file() and holds(each.read_bytes(), text)]


def running(*arguments):
    """A process of `stele sink`, which is killed at the end."""
    return running_stele("sink", *arguments)
