"""Version 1 of the API: a module for each resource."""

from stele.format.deprecation import moved

moved("node.api.v1.writes", "node.service.writer", "node.api.v1.queries")
moved("node.api.v1.views", "node.service.views")
moved("node.api.v1.proofs", "node.service.proofs")
moved("node.api.v1.statements", "node.service.statements", "node.service.writer")
moved("node.api.v1.statement_reads", "node.service.statement_reads")
moved("node.api.v1.query_workers", "node.service.query_workers")
