"""PostgreSQL's system catalogue, for the tools that browse a database.

    if is_catalogue_query(text):
        answer = await catalogue.run(Scope(ledger, database, user, settings), text, types, values)

A gateway has one `Catalogue`. The gateway handles session statements, such as `set_config`, itself, before it
calls `is_catalogue_query`.
"""

from stele.gateway.catalogue.messages import Answer, CatalogueError, Column
from stele.gateway.catalogue.routing import is_catalogue_query
from stele.gateway.catalogue.service import Catalogue, Scope

__all__ = ["Answer", "Catalogue", "CatalogueError", "Column", "Scope", "is_catalogue_query"]
