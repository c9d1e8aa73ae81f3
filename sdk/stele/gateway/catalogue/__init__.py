"""PostgreSQL's system catalogue, for the tools that browse a database.

    if is_catalogue_query(text):
        answer = await catalogue.run(Scope(ledger, database, user, settings), text, types, values)

A gateway has one `Catalogue`. It answers its own session statements, such as `set_config`, before it asks
`is_catalogue_query`.
"""

from stele.gateway.catalogue.messages import Answer, CatalogueError, Column
from stele.gateway.catalogue.routing import is_catalogue_query
from stele.gateway.catalogue.service import Catalogue, Scope

__all__ = ["Answer", "Catalogue", "CatalogueError", "Column", "Scope", "is_catalogue_query"]
