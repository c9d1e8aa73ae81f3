"""One node: start and shutdown of the parts that node/wiring.py creates."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import gc
import os
import platform
import signal
import socket
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import TYPE_CHECKING, TypeVar, cast

import structlog
from aiohttp import web

import node
from consensus.errors import ConsensusError
from consensus.raft.snapshot import Snapshot
from consensus.wire.listening import has_waiting_connection, ignore_new_connections, listen
from consensus.wire.tls import CredentialFiles, MutualTls
from node import limits
from node.access.first_token import give_first_token
from node.access.http_tls import HttpTls, http_tls
from node.api.edge.openapi import build_document
from node.api.edge.server import CANCEL_TIMEOUT_S, HttpServer
from node.api.edge.starting import Opening
from node.api.edge.tls_site import TlsSite
from node.api.v1.restarts import majority_lost_without
from node.api.v1.routes import ROUTES
from node.background import Background, on_thread
from node.config import Config, ConfigInvalid
from node.fatal import exit_at_once, exit_within
from node.stderr_queue import drain_stderr
from node.telemetry import (
    configure_logging,
)
from node.tracing import Tracing, tracing_is_wanted
from node.trust.keys.hardware_key_files import take_up_named_keys
from node.trust.keys.key_journal import RecordedKeys
from node.upkeep.learning import finish_surveys, keep_learned
from node.upkeep.membership import ZoneCheck
from node.upkeep.open_files import prepare_open_files
from node.upkeep.recovery import open_store
from node.upkeep.restored import forget_restore
from node.upkeep.scrub_adopted import AdoptedTrees
from node.upkeep.snapshots import Installation
from node.upkeep.store_watch import warn_if_peers_are_missing, warn_if_waiting, watch_store
from node.wiring import Services
from stele.format.structures import work_out_structures
from storage.store import Store

if TYPE_CHECKING:
    from node.fronts import Fronts

DRAIN_TIMEOUT_S = 5.0
"""How long a stopping node accepts connections while requests still arrive, so that load balancers notice."""

LAST_CONNECTIONS_S = 0.1
LAST_CONNECTIONS_ROUNDS_MAX = 10
"""How often, at most, a stopping node waits LAST_CONNECTIONS_S for pending connections to be accepted."""

LISTEN_BACKLOG = 1_024

__all__ = ["ROUTES", "Node", "Services", "StartFailed", "build_document", "freeze_objects", "run"]

_log = structlog.get_logger("node")

Listening = TypeVar("Listening")

GARBAGE_THRESHOLD_OBJECTS = 50_000
"""Allocations that trigger a garbage collection. Requests allocate thousands of short-lived objects and few
cycles."""


class StartFailed(Exception):
    """The node cannot start for an external reason that may pass, as a port in use."""


class Node:
    """A running node.

    `on_fatal` is called with an error after which the node must not continue. By default it exits the
    process; tests record the error.
    """

    def __init__(self, config: Config, on_fatal: Callable[[BaseException], None] | None = None) -> None:
        self.config = config
        self._on_fatal = on_fatal or self._exit
        self._background = Background(self._on_fatal)
        self._tracing = Tracing(config.node_id, node.__version__) if tracing_is_wanted() else None
        self._http: HttpServer
        self._listeners: list[socket.socket] = []
        self._runner: web.ServerRunner | None = None
        """Accepts connections for `_http`."""

        self._installing: asyncio.Task[None] | None = None
        self._http_tls: HttpTls | None
        self.services: Services
        self.fronts: Fronts | None = None

    def _exit(self, error: BaseException) -> None:
        """End the process. Reads only memory, because the store may have failed."""
        ledgers = dict(self.services.store.machine.ledgers) if hasattr(self, "services") else {}
        exit_at_once(error, self.config.data_dir, {name: each.size - 1 for name, each in ledgers.items()})

    async def start(self) -> None:
        """Open the store, join the cluster, and serve requests.

        Raises ConfigInvalid, StartFailed, SigningKeyInvalid, CredentialsInvalid and StorageError.
        """
        config = self.config
        tls = _mutual_tls(config)
        if self._runner is None:
            self._http_tls = http_tls(config)
        try:
            await self._start_with(await self._open_store(), tls)
        except BaseException:
            await self._close_http()
            raise

    async def _start_with(self, store: Store, tls: MutualTls | None) -> None:
        config = self.config
        try:
            await on_thread(partial(take_up_named_keys, config, RecordedKeys(store).history()))
            self.services = Services(
                config,
                store,
                tls,
                self._http_tls,
                self._tracing,
                self._background,
                self._on_fatal,
                self._snapshot_received,
            )
        except BaseException:
            store.close()
            raise
        replica = self.services.replica
        try:
            forget_restore(config.data_dir)
            await _listening("raft", config.raft_host, config.raft_port, replica.start())
        except BaseException:
            await self.services.forwarder.close()
            store.close()
            raise
        if replica.membership.recovered_at:
            # New nodes must begin after the recovery's entry: they refuse a snapshot that changes a copy_id.
            replica.compact_to(replica.membership.recovered_at + 1)
        replica.on_leadership(self.services.sealing.leadership)
        replica.on_leadership(lambda leads: _log.info("leadership", leads=leads))
        self.services.membership.start()
        zone_check = ZoneCheck(config.node_id, config.zone)
        zone_check.check(replica.membership)
        replica.on_membership(zone_check.check)
        warn_if_peers_are_missing(config, replica.membership)
        replica.on_membership(partial(warn_if_peers_are_missing, config))
        if platform.system() == "Darwin":
            _log.warning("on macOS, a power failure can lose acknowledged writes: use Linux in production")
        self._start_background()
        if not config.is_local:
            self._start_fronts()
        self._http.count_in(self.services.metrics)
        self._http.answer = self.services.answer
        for alarm in self.services.health.alarms():
            _log.warning("alarm", code=alarm.code, reason=alarm.text)
        warn_if_waiting(config, replica.membership)
        _tell_systemd("READY=1\nSTATUS=serving")
        _log.info("serving", http=f"{config.http_host}:{config.http_port}", data_dir=str(config.data_dir))

    def _start_fronts(self) -> None:
        """Serve the console and QLDB's protocol. A local node does so on first use, to start sooner."""
        from node.fronts import Fronts

        self.fronts = Fronts(self.services)

    def _start_background(self) -> None:
        """Start the node's background tasks."""
        services, replica = self.services, self.services.replica
        new_idle = partial(services.upkeep_news.reader, limits.UPKEEP_IDLE_S)
        tasks: dict[str, Callable[[], Coroutine[object, object, None]]] = {
            "clocks": services.clocks.run,
            "disk space": services.disk_space.run,
            "store": partial(watch_store, services.store),
            "standby lag": services.standby_lag.run,
            "cosigning": services.signing.cosign,
            "tokens": services.signing.watch_tokens,
            "key publishing": services.signing.publishing.run,
            "erasing": partial(services.erasing.run, new_idle()),
            "pausing expiry": services.expiry_pause.run,
            "expiring": services.expiring.run,
            "expiring requests": services.expiring.run_requests,
            "sweeping files": partial(services.sweeping.run, new_idle()),
            "sweeping uploads": services.sweeping.run_abandoned,
            "forgetting": services.forgetting.run,
            "surveying": partial(finish_surveys, services.store),
            "saving scans": partial(keep_learned, services.store, new_idle()),
            "upgrading": services.upgrading.run,
            "indexing": partial(services.indexing.run, new_idle()),
            "scrubbing": services.scrubbing.run,
            "adopted trees": AdoptedTrees(services.store, self.config.data_dir).run,
            "witnessing": services.witnessing.run,
            "timestamping": services.timestamping.run,
            "resources": services.resources.run,
            "leadership": services.leadership.run,
            "reaching the leader": services.leader_reach.run,
            "sign-in provider": services.provider.run,
            "access control": services.cluster_wide.run,
        }
        for name, work in tasks.items():
            self._background.start(name, work())
        if self.config.access_control and self.config.first_token:
            giving = give_first_token(self.config.first_token, services.registry, replica)
            self._background.start("first token", giving)

    async def _open_store(self) -> Store:
        """Open the store on a thread, which may take minutes. Report progress to systemd and over HTTP."""
        opening, data_dir = Opening(), self.config.data_dir
        if self._runner is None:
            self._http = HttpServer(opening.answer)
            await self._listen()
        reporting = asyncio.create_task(opening.run(_tell_systemd))
        try:
            store = await on_thread(partial(open_store, self.config, opening.converted))
        except OSError as error:
            raise _unusable(error, f"data_dir: {data_dir} cannot be used: {error}") from error
        finally:
            reporting.cancel()
        opening.done()
        return store

    async def _listen(self) -> None:
        """Accept HTTP connections. Raises ConfigInvalid and StartFailed."""
        self._listeners = await self._bind()
        self._runner = web.ServerRunner(self._http, shutdown_timeout=CANCEL_TIMEOUT_S, handle_signals=False)
        await self._runner.setup()
        for each in self._listeners:
            await self._accept_on(each)

    async def _bind(self) -> list[socket.socket]:
        host, port = self.config.http_host, self.config.http_port
        return await _listening("http", host, port, listen(host, port, LISTEN_BACKLOG))

    async def _accept_on(self, listener: socket.socket) -> None:
        runner = cast(web.ServerRunner, self._runner)
        if self._http_tls is None:
            await web.SockSite(runner, listener, backlog=LISTEN_BACKLOG).start()
        else:
            await TlsSite(runner, listener, self._http_tls).start()

    async def stop(self) -> None:
        """Transfer the leadership, drain connections, and shut down all parts.

        Each step has a time limit (limits.py), which together are below SHUTDOWN_TIMEOUT_S.
        """
        if self._installing is not None:
            await self._installing
        self._prepare_to_stop()
        self._http.is_draining = True
        self.services.sealing.stop()
        _tell_systemd("STOPPING=1")
        _log.info("stopping")
        await self._warn_of_majority()
        await self._hand_over()
        await self._drain()
        await self._close_http()
        await self._stop_running()
        await self._close_store()
        if self._tracing is not None:
            await self._tracing.close()
        _log.info("stopped")

    def _prepare_to_stop(self) -> None:
        """Report that the node is not ready, and no longer campaign."""
        self.services.health.draining = True
        self.services.replica.prepare_to_stop()

    async def _drain(self) -> None:
        """Drain HTTP connections so that clients move to other nodes, and close the port."""
        is_alone = len(self.services.replica.membership.members) <= 1
        if await self._http.drain(0.0 if is_alone else DRAIN_TIMEOUT_S):
            for each in self._listeners:
                try:
                    ignore_new_connections(each)
                except OSError as error:
                    _log.warning("connections made now may be reset", reason=str(error))
            for _ in range(LAST_CONNECTIONS_ROUNDS_MAX):
                await asyncio.sleep(LAST_CONNECTIONS_S)
                # After a pause of the process, some may still wait to be accepted.
                if not any(has_waiting_connection(each) for each in self._listeners):
                    break
        await self._stop_listening()
        self.services.streams.end()
        await self._http.close_connections()

    async def _stop_listening(self) -> None:
        if self._runner is not None:
            await asyncio.gather(*(site.stop() for site in self._runner.sites))

    async def _close_http(self) -> None:
        """Close the HTTP port and all connections, and cancel their requests."""
        if self._runner is not None:
            await self._runner.cleanup()
            self._runner = None

    async def _warn_of_majority(self) -> None:
        """Log a warning if the cluster loses its majority without this node."""
        cluster = await self.services.health.leaders_view.ask(confirmed=False)
        why = None if cluster is None else majority_lost_without(cluster, self.config.node_id)
        if why is not None:
            _log.warning("without this node the cluster has no majority and takes no writes", reason=why)

    async def _hand_over(self) -> None:
        """Transfer the leadership now, so that no election timeout has to pass."""
        replica = self.services.replica
        if not replica.is_leader or len(replica.membership.voters) == 1:
            return
        try:
            _log.info("leadership transferred", to=await replica.transfer_leadership())
        except ConsensusError as error:
            _log.info("could not transfer leadership", reason=str(error))

    async def _stop_running(self) -> None:
        """Stop background tasks and replication: all that writes to the store besides requests."""
        services = self.services
        services.sealing.stop()
        services.store.engine.stop_rewriting()
        await self._background.stop()
        await services.committer.close(limits.SHUTDOWN_COMMITS_TIMEOUT_S)
        await services.forwarder.close()
        if self.fronts is not None:
            await self.fronts.close()
        await services.canonicalizer.close()
        await services.workers.close()
        services.read_log.close()
        await services.replica.suspend()

    async def _close_store(self) -> None:
        """Close the store after all threads have finished with it."""
        services = self.services
        await services.replica.stop()
        await on_thread(services.store.finish)
        await services.erasing.close()
        await services.source.close()
        await services.sink.close()
        await on_thread(services.store.close)

    # Snapshots received from the leader.

    def _snapshot_received(self, snapshot: Snapshot) -> None:
        if self._installing is None and not self.services.health.draining:
            self._installing = asyncio.get_running_loop().create_task(self._install(snapshot))

    async def _install(self, snapshot: Snapshot) -> None:
        """Install a snapshot and restart the node within this process.

        Any failure is fatal. The next start finds either the former database or the new one, complete
        (storage/database/directory.py).
        """
        services, sink = self.services, self.services.sink
        try:
            if not services.replica.needs(snapshot):
                await on_thread(sink.forget)
                return
            _log.info("installing a snapshot", index=snapshot.index)
            self._prepare_to_stop()
            self.services.streams.end()
            self._http.answer = Opening("installing a snapshot").answer
            await self._http.end_requests()
            await self._stop_running()
            if services.replica.needs(snapshot):
                installation = Installation(snapshot)
                self._background.start("reporting", installation.report(services.replica))
                await on_thread(partial(sink.install, snapshot, services.store, installation.advanced))
                await self._background.stop()
            await self._close_store()
            # RocksDB closes a database only when no reference to it is left, and frozen objects may hold
            # some.
            frozen = gc.get_freeze_count() > 0
            del services, sink
            gc.unfreeze()
            gc.collect()
            await self.start()
            if frozen:
                freeze_objects()
        except BaseException as error:
            self._on_fatal(error)
        finally:
            self._installing = None


def _mutual_tls(config: Config) -> MutualTls | None:
    """TLS between members, or None for plain TCP. Raises CredentialsInvalid."""
    if not (config.raft_ca_file and config.raft_certificate_file and config.raft_key_file):
        return None
    files = CredentialFiles(config.raft_ca_file, config.raft_certificate_file, config.raft_key_file)
    return MutualTls(files, cluster=config.cluster, node_id=config.node_id)


def _tell_systemd(state: str) -> None:
    """Notify systemd, if the unit has Type=notify (sd_notify(3))."""
    address = os.environ.get("NOTIFY_SOCKET")
    if address:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender, contextlib.suppress(OSError):
            sender.sendto(state.encode(), address.replace("@", "\0", 1))


async def _listening(what: str, host: str, port: int, starting: Awaitable[Listening]) -> Listening:
    """Wait until a server listens. Raises ConfigInvalid and StartFailed."""
    try:
        return await starting
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            raise StartFailed(f"{what}_port: port {port} is in use by another process") from error
        raise _unusable(error, f"{what}_host: cannot listen on {host}, port {port}: {error}") from error


def _unusable(error: OSError, message: str) -> ConfigInvalid | StartFailed:
    """Convert an OS error to ConfigInvalid if the settings must change, else to StartFailed."""
    is_final = error.errno in (errno.EACCES, errno.EPERM, errno.ENOTDIR, errno.EEXIST, errno.EINVAL)
    return ConfigInvalid(message) if is_final else StartFailed(message)


def freeze_objects() -> None:
    """Exempt all present objects from garbage collection: they are permanent."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(GARBAGE_THRESHOLD_OBJECTS)


async def run(config: Config, make_node: Callable[[Config], Node] = Node) -> None:
    """Serve until SIGTERM or SIGINT, then shut down within limits.SHUTDOWN_TIMEOUT_S.

    A signal during the start ends the process at once: no request was acknowledged yet, and the store
    recovers as after a crash.
    """
    configure_logging(config.log_level, config.node_id)
    prepare_open_files()
    work_out_structures("consensus", "node", "stele", "storage")
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    serving = make_node(config)
    started, stopped = loop.create_task(serving.start()), loop.create_task(stop.wait())
    await asyncio.wait((started, stopped), return_when=asyncio.FIRST_COMPLETED)
    if not started.done():
        _log.info("stopped during startup")
        drain_stderr()
        os._exit(0)
    await started
    freeze_objects()
    await stop.wait()
    exit_within(limits.SHUTDOWN_TIMEOUT_S - limits.STDERR_DRAIN_TIMEOUT_S)
    await serving.stop()
