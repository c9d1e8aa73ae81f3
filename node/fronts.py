"""Creates what a node serves beside its API: the console and QLDB's protocol."""

from __future__ import annotations

from node import limits
from node.console.own_api import OwnApi
from node.console.pages import problem_page_for
from node.console.routes import ROUTES as CONSOLE_ROUTES
from node.qldb.control_plane import Ledgers
from node.qldb.conversions import Conversions
from node.qldb.front import Front
from node.qldb.jobs.run import JobServices
from node.qldb.jobs.runner import Jobs
from node.qldb.jobs.table import JobTable
from node.qldb.lost_commits import LostCommits
from node.qldb.properties import LedgerProperties
from node.qldb.routes import ROUTES as QLDB_ROUTES
from node.qldb.session_api import SessionCommands
from node.qldb.sessions import DriverSessions
from node.qldb.statements import DriverStatements
from node.qldb.strand import Strands
from node.wiring import Services
from stele.format.structures import work_out_structures


class Fronts:
    """The console and QLDB's protocol. Creating them adds their routes and tasks."""

    def __init__(self, services: Services) -> None:
        self._wire_qldb(services)
        self.console_api = OwnApi(services.config, services.node_requests, services.http_tls)
        services.add_routes((*CONSOLE_ROUTES, *QLDB_ROUTES), *vars(self).values())
        services.dispatcher.problem_page = problem_page_for
        idle = services.upkeep_news.reader(limits.UPKEEP_IDLE_S)
        services.background.start("QLDB jobs", self.qldb_jobs.run(idle))

    def _wire_qldb(self, node: Services) -> None:
        writer, reads, replica = node.writer, node.reads, node.replica
        front = Front(
            node.bodies, node.gate, node.aws_credentials, replica, node.forwarder, node.denials, writer
        )
        strands, conversions = Strands(node.store), Conversions(node.workers)
        properties, sessions = LedgerProperties(writer), DriverSessions(replica)
        statements = DriverStatements(node.views, writer, node.statements, strands, conversions)
        lost = LostCommits(node.metrics.qldb_reruns.inc)
        self.qldb_sessions = SessionCommands(
            front, reads, writer, node.sessions, sessions, statements, conversions, properties, lost
        )
        allowed, table = node.config.qldb_destinations, JobTable(writer)
        services = JobServices(
            allowed, table, writer, node.past, strands, conversions, node.registry, node.read_log
        )
        self.qldb_jobs = Jobs(services, replica, node.background)
        self.qldb_ledgers = Ledgers(
            front, reads, writer, node.deletions, strands, properties, conversions, self.qldb_jobs
        )

    async def close(self) -> None:
        await self.console_api.close()


work_out_structures("node", "stele")
