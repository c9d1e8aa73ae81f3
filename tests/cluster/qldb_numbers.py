"""Runs statements with Amazon's QLDB driver for Python, in an environment of its own.

Reads [[statement, [decimal, …]], …] from standard input, and prints the numbers that each returns.
"""

# pyright: reportMissingImports=false
import json
import sys
from decimal import Decimal

from pyqldb.driver.qldb_driver import QldbDriver


def run(driver, statement, parameters):
    given = [*map(Decimal, parameters)]
    rows = driver.execute_lambda(lambda txn: list(txn.execute_statement(statement, *given)))
    return [str(Decimal(each)) for each in rows if isinstance(each, int | Decimal)]


with QldbDriver(sys.argv[1]) as opened:
    json.dump([run(opened, *each) for each in json.load(sys.stdin)], sys.stdout)
