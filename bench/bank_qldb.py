"""Transfers through Amazon's QLDB driver, with a thread for each client; prints the result as JSON.

Runs in an environment of its own, which bench.bank_stele makes.
"""

# pyright: reportMissingImports=false
import json
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from time import perf_counter
from typing import Any

from botocore.config import Config
from botocore.exceptions import ClientError
from pyqldb.driver.qldb_driver import QldbDriver
from pyqldb.errors import is_occ_conflict_exception

from bench.bank_load import Transfer, phases_s, transfers


def _statements(transfer: Transfer, transaction: Any) -> None:
    update = "UPDATE accounts SET balance = balance + ? WHERE no = ?"
    transaction.execute_statement(update, -transfer.amount, transfer.payer)
    transaction.execute_statement(update, transfer.amount, transfer.payee)
    posting = {"payer": transfer.payer, "payee": transfer.payee, "amount": transfer.amount}
    transaction.execute_statement("INSERT INTO postings ?", posting)


def main(endpoint: str, ledger: str, busy: bool, clients: int, seconds: float) -> None:
    work, lock = transfers(busy=busy), threading.Lock()
    driver = QldbDriver(
        ledger,
        endpoint_url=endpoint,
        region_name="eu-central-2",
        aws_access_key_id="any",
        aws_secret_access_key="any",  # noqa: S106
        config=Config(max_pool_connections=clients),
    )

    def client(until_s: float) -> tuple[list[float], int]:
        latencies_s, given_up = [], 0
        while (began_s := perf_counter()) < until_s:
            with lock:
                transfer = next(work)
            try:
                driver.execute_lambda(partial(_statements, transfer))
            except ClientError as error:
                if not is_occ_conflict_exception(error):
                    raise
                given_up += 1
            else:
                latencies_s.append(perf_counter() - began_s)
        return latencies_s, given_up

    told: dict[str, Any] = {"postings": 0, "given_up": 0}
    with driver, ThreadPoolExecutor(clients) as threads:
        for phase_s in phases_s(seconds):
            began_s = perf_counter()
            done = list(threads.map(client, [began_s + phase_s] * clients))
            told["elapsed_s"] = perf_counter() - began_s
            told["latencies_s"] = [each for latencies_s, _ in done for each in latencies_s]
            told["postings"] += len(told["latencies_s"])
            told["given_up"] += sum(given_up for _, given_up in done)
    print(json.dumps(told))


if __name__ == "__main__":
    main(*json.loads(sys.argv[1]))
