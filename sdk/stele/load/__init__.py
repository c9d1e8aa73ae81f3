"""Read CSV, JSON, xlsx and Parquet: `ledger.bulk(Records("cars.csv", LoadOptions(key="vin")))`."""

from stele.errors import InputError, UsageError
from stele.load.options import LoadOptions
from stele.load.records import Records
from stele.load.target import read_target, read_target_blocking

__all__ = ["InputError", "LoadOptions", "Records", "UsageError", "read_target", "read_target_blocking"]
