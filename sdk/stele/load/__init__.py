"""Read CSV, JSON, xlsx and Parquet: `ledger.bulk(Records("cars.csv", LoadOptions(key="vin")))`."""

from stele.common.errors import InputError, UsageError
from stele.load.options import LoadOptions
from stele.load.records import Records

__all__ = ["InputError", "LoadOptions", "Records", "UsageError"]
