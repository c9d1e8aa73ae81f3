"""Read CSV, JSON, xlsx and Parquet: `ledger.bulk(Records("cars.csv", LoadOptions(key="vin")))`."""

from typing import TYPE_CHECKING

from stele.common.errors import InputError, UsageError
from stele.format.lazy import export_lazily

if TYPE_CHECKING:
    from stele.load.options import LoadOptions
    from stele.load.records import Records

__all__ = ["InputError", "LoadOptions", "Records", "UsageError"]

export_lazily(__name__, options=["LoadOptions"], records=["Records"])
