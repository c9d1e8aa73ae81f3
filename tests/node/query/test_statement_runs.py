"""A statement that waits keeps the indexes with which it was planned."""

from contextlib import nullcontext
from types import SimpleNamespace

from node.ledger.reads import Reads
from node.query.messages import StatementRequest
from node.service.query_workers import QueryWorkers
from node.service.statement_reads import StatementReads
from node.service.statement_runs import run_whole
from tests.query.stored import write
from tests.query.test_long_reads import add_index
from tests.query.test_transactions import _CALL
from tests.storage.driver import LEDGER, Driver, committed


async def test_an_index_may_be_dropped_while_a_statement_waits_for_a_worker(tmp_path):
    driver, workers = Driver(tmp_path / "store"), QueryWorkers()
    driver.create("t")
    add_index(driver, "t", "n")
    committed(write(driver, ("a", {"n": 1}), ("b", {"n": 2})))
    run = workers.run

    def after_a_drop(*arguments):
        committed(driver.one(driver.drop_index("t", "by_n")))
        return run(*arguments)

    workers.run = after_a_drop
    sender = SimpleNamespace(**vars(_CALL), unless_gone=nullcontext, read_notes=None)
    views = SimpleNamespace(reads=Reads(None, None, None), store=driver.store)
    reads = StatementReads(sender, views, driver.store.view(LEDGER))
    with reads.tables():  # Only a statement that finds the schemas cached begins without its indexes.
        pass
    try:
        with reads.tables(is_pinned=False) as tables:
            ask = StatementRequest("SELECT VALUE n FROM t WHERE n = 2", [], tables)
            assert (await run_whole(workers, reads, ask)).lines == b"2\n"
    finally:
        await workers.close()
        driver.store.close()
