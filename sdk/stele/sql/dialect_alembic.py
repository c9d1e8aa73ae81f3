"""Registers the SQLAlchemy dialect with Alembic, whose migrations then run in transactions."""

from __future__ import annotations

from typing import Any

from alembic.ddl.impl import DefaultImpl
from sqlalchemy import Table


class SteleImpl(DefaultImpl):
    __dialect__ = "stele"
    transactional_ddl = True

    def version_table_impl(self, **options: Any) -> Table:  # type: ignore[override, unused-ignore]
        """The version is no primary key, because Alembic updates it, and a document's key never changes."""
        return super().version_table_impl(**options | {"version_table_pk": False})
