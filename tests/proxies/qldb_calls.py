"""qldb_calls.py LEDGER CALL: the side of program.py for Amazon's driver, in an environment of its own."""

# pyright: reportMissingImports=false
import json
import sys
from typing import Any

import boto3
from botocore.exceptions import ClientError
from pyqldb.config.retry_config import RetryConfig
from pyqldb.driver.qldb_driver import QldbDriver

NOT_COMMITTED = ("OccConflictException", "InvalidSessionException", "BadRequestException")


def insert(txn: Any, names: list[str]) -> None:
    for name in names:
        txn.execute_statement("INSERT INTO t ?", {"name": name, "n": 1})


def insert_if_absent(txn: Any, names: list[str]) -> None:
    if not list(txn.execute_statement("SELECT name FROM t WHERE name = ?", names[0])):
        insert(txn, names)


def claim(driver: QldbDriver, call: str, names: list[str]) -> tuple[str, str]:
    work = {"insert": insert, "insert_if_absent": insert_if_absent}[call]
    try:
        driver.execute_lambda(lambda txn: work(txn, names))
    except Exception as error:
        if "has already committed" in str(error):
            return "all", repr(error)
        is_refused = isinstance(error, ClientError) and error.response["Error"].get("Code") in NOT_COMMITTED
        return "nothing" if is_refused else "unknown", repr(error)
    return "all", "success"


def main(ledger: str, call: str) -> None:
    session = boto3.Session("any", "any", region_name="eu-central-2")
    retries = RetryConfig(retry_limit=1, custom_backoff=lambda *_: 0)
    for order in map(json.loads, sys.stdin):
        with QldbDriver(
            ledger, retry_config=retries, endpoint_url=order["url"], boto3_session=session
        ) as driver:
            result = claim(driver, call, order["names"])
        print(json.dumps([order["id"], *result]), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
