"""`steled demo`: runs a cluster on one machine, with a sample ledger."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import quote

import aiohttp

from node import certificates, limits
from node.access.node_requests import NodeRequests
from node.config import ConfigInvalid, Peer, check_data_path, check_seal_interval
from node.demo import gateway, sample
from node.demo.demo_words import policy_text, ready_text
from node.demo.drill_desk import DrillDesk, wipe_what_drills_left
from node.demo.supervisor import OWN_VARIABLES, NodeProcess, Supervisor
from node.trust.keys.signing_keys import create_log_key, load_log_keys
from stele.common.drafts import draft_file
from stele.common.errors import InputError
from stele.common.extras import install_advice
from stele.common.files import write_whole
from stele.common.outputs import check_output
from stele.common.system import lock_file

_RAFT_PORT_OFFSET = 100
_HOST = "127.0.0.1"
_CLUSTER = "demo"


class DemoFailed(Exception):
    """The demo cluster cannot run; the message says why."""


class _Refused(DemoFailed):
    """The cluster refuses a request with this status."""

    def __init__(self, message: str, status: int) -> None:
        super().__init__(message)
        self.status = status


def run_demo(
    *,
    data: Path,
    nodes: int,
    port: int,
    ready_file: Path | None,
    sample: bool,
    insecure: bool,
    seal_interval_s: float,
    allow_erasure: bool = True,
    postgres_port: int = 0,
) -> int:
    """Run until SIGTERM or SIGINT, and return the exit code.

    Raises ConfigInvalid or DemoFailed.
    """
    if not 1 <= nodes <= limits.DEMO_NODES_MAX:
        raise ConfigInvalid(f"nodes: must be 1 to {limits.DEMO_NODES_MAX}, got {nodes}")
    if not 1 <= port <= 65_535 - _RAFT_PORT_OFFSET - nodes:
        raise ConfigInvalid(f"port: must be 1 to {65_535 - _RAFT_PORT_OFFSET - nodes}, got {port}")
    if not 0 <= postgres_port <= 65_535:
        raise ConfigInvalid(f"postgres_port: must be 0 to 65535, got {postgres_port}")
    check_seal_interval(seal_interval_s)
    data = data.resolve()
    check_data_path("data", data)
    if ignored := sorted(OWN_VARIABLES.intersection(os.environ)):
        _print_line(
            f"ignoring {', '.join(ignored)}: the demo chooses these settings itself (see steled demo --help)"
        )
    if not data.exists():
        _check_ports(port, nodes)  # Check first, so that a failed start leaves no directory behind.
    with _locked(data):
        if ready_file is not None:
            _prepare_ready_file(ready_file)
        try:
            cluster = DemoCluster(
                data,
                nodes,
                port,
                ready_file,
                insecure=insecure,
                seal_interval_s=seal_interval_s,
                allow_erasure=allow_erasure,
                postgres_port=postgres_port,
            )
        except OSError as error:
            raise DemoFailed(f"data: {data} cannot be used: {error}") from error
        return asyncio.run(cluster.run(with_sample=sample))


@contextmanager
def _locked(data: Path) -> Iterator[None]:
    try:
        data.mkdir(parents=True, exist_ok=True)
        lock = lock_file(data / "demo.lock")
    except BlockingIOError as error:
        raise DemoFailed(f"data: another demo is using {data}") from error
    except OSError as error:
        raise DemoFailed(f"data: {data} cannot be used: {error}") from error
    with lock:
        yield


def _prepare_ready_file(path: Path) -> None:
    """Check that the ready file can be written, and delete an old one.

    The check uses a temporary file, because programs that wait for the ready file would take it for the
    signal.
    """
    try:
        if path.is_dir():
            raise IsADirectoryError(f"{path} is a directory")
        check_output(path, "other")
        path.unlink(missing_ok=True)
        with draft_file(path.parent, 0o600):
            pass
    except (OSError, InputError) as error:
        raise DemoFailed(f"ready_file: {path} cannot be written: {error}") from error


class DemoCluster:
    """The files, processes and sample ledger of one demo cluster."""

    def __init__(
        self,
        data: Path,
        nodes: int,
        port: int,
        ready_file: Path | None,
        *,
        insecure: bool,
        seal_interval_s: float,
        allow_erasure: bool = True,
        postgres_port: int = 0,
    ) -> None:
        self._postgres_port = postgres_port
        self._data = data
        self._seal_interval_s = seal_interval_s
        self._allow_erasure = allow_erasure
        self._insecure = insecure
        self._ready_file = ready_file
        self._peers = [
            Peer(
                id=f"n{number}",
                zone=f"zone-{chr(ord('a') + number)}",
                raft_host=_HOST,
                raft_port=port + _RAFT_PORT_OFFSET + number,
                http_url=f"http://{_HOST}:{port + number}",
            )
            for number in range(nodes)
        ]
        self._ports = [port + number for number in range(nodes)]
        self._supervisor = Supervisor(self._write_files(), self._write_ready_file, _print_line)
        self._verifier_key: str | None = None
        self._unready = {peer.id for peer in self._peers}
        self._desk = DrillDesk(data, self._supervisor, self._drilled, self._until_serving, _print_line)
        endpoints = [peer.http_url for peer in self._peers]
        self._gateway = gateway.DemoGateway(
            endpoints, self._policy_file, data / "gateway.log", self._write_ready_file, _print_line
        )

    async def run(self, *, with_sample: bool) -> int:
        stop = asyncio.Event()
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, stop.set)
        stopped = asyncio.ensure_future(stop.wait())
        try:
            for node_id in wipe_what_drills_left(self._data):
                _print_line(f"{node_id} was left damaged by a drill; it starts empty and catches up")
            await self._supervisor.start()
            serving = asyncio.ensure_future(self._bring_up(with_sample))
            await asyncio.wait({serving, stopped}, return_when=asyncio.FIRST_COMPLETED)
            if serving.done():
                serving.result()
                await stopped
            serving.cancel()
        finally:
            stopped.cancel()
            _print_line("stopping")
            await self._gateway.stop()
            await self._desk.stop()
            await self._supervisor.stop()
            if self._ready_file is not None:
                self._ready_file.unlink(missing_ok=True)
        return 0

    # --- files --------------------------------------------------------------------------------

    def _write_files(self) -> list[NodeProcess]:
        known = sorted(path.name for path in self._data.glob("n*") if path.is_dir())
        wanted = [peer.id for peer in self._peers]
        if known and known != sorted(wanted):
            raise DemoFailed(f"data: {self._data} holds a cluster of {len(known)} nodes, not {len(wanted)}")
        _check_ports(self._ports[0], len(self._ports))
        key_file = self._log_key_file
        if not key_file.exists():
            create_log_key(key_file)
        if not self._insecure:
            self._certify(wanted)
        return [
            self._write_node(peer, port, key_file)
            for peer, port in zip(self._peers, self._ports, strict=True)
        ]

    @property
    def _log_key_file(self) -> Path:
        return self._data / "log-key.pem"

    @property
    def _policy_file(self) -> Path:
        return self._data / "trust.policy"

    @property
    def _certificates(self) -> Path:
        return self._data / "certificates"

    def _certify(self, node_ids: list[str]) -> None:
        """Create missing certificates, and renew those that expire soon."""
        days = limits.CERTIFICATE_VALID_DAYS
        try:
            certificates.create(self._certificates, _CLUSTER, node_ids, days)
            certificates.renew(
                self._certificates, _CLUSTER, node_ids, days, within_days=limits.DEMO_CERTIFICATE_RENEWAL_DAYS
            )
        except certificates.CertificatesFailed as error:
            raise DemoFailed(str(error)) from error

    def _write_node(self, peer: Peer, port: int, key_file: Path) -> NodeProcess:
        directory = self._data / peer.id
        directory.mkdir(exist_ok=True)
        settings: dict[str, object] = {
            "node_id": peer.id,
            "cluster": _CLUSTER,
            "zone": peer.zone,
            "data_dir": str(directory / "data"),
            "log_key_file": str(key_file),
            "http_host": _HOST,
            "http_port": port,
            "raft_host": _HOST,
            "raft_port": peer.raft_port,
            "peers": [str(each) for each in self._peers],
            "seal_interval_s": self._seal_interval_s,
            "allow_erasure": self._allow_erasure,
            "disk_reserve_mib": limits.DISK_RESERVE_MIB_MIN,  # Demos run on small disks, too.
            **self._replication_settings(peer.id),
        }
        config_file = directory / "steled.toml"
        # JSON strings, numbers, booleans and lists of strings are valid TOML.
        lines = [f"{name} = {json.dumps(value)}\n" for name, value in settings.items()]
        write_whole(
            config_file, b"# steled demo rewrites this file at each start.\n" + "".join(lines).encode()
        )
        return NodeProcess(peer.id, config_file, directory / "steled.log")

    def _replication_settings(self, node_id: str) -> dict[str, object]:
        if self._insecure:
            return {"insecure": True}
        files = certificates.credential_files(self._certificates, node_id)
        return {
            "raft_ca_file": str(files.authority),
            "raft_certificate_file": str(files.certificate),
            "raft_key_file": str(files.key),
        }

    def _write_ready_file(self) -> None:
        """Write the ready file atomically, once the cluster serves."""
        if self._ready_file is None or self._verifier_key is None:
            return
        try:
            write_whole(self._ready_file, json.dumps(self._described()).encode() + b"\n")
        except OSError as error:
            # The nodes still serve, and must be supervised.
            _print_line(f"ready_file: {self._ready_file} cannot be written: {error}")

    def _described(self) -> dict[str, object]:
        address = self._gateway.address
        postgres = {} if address is None else {"postgres": f"{address[0]}:{address[1]}"}
        return {
            "nodes": [
                {
                    "id": peer.id,
                    "zone": peer.zone,
                    "http": peer.http_url,
                    "pid": self._supervisor.pid(peer.id),
                    **postgres,
                }
                for peer in self._peers
            ],
            "ledger": sample.LEDGER,
            "verifier_key": self._verifier_key,
        }

    def _drilled(self) -> dict[str, object]:
        return {**self._described(), "policy": str(self._policy_file)}

    # --- the running cluster ------------------------------------------------------------------

    async def _bring_up(self, with_sample: bool) -> None:
        """Wait until the nodes serve, create the sample ledger, and print instructions."""
        has_gateway = gateway.is_installed()  # While the nodes start.
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=30)) as session:
            try:
                async with asyncio.timeout(limits.DEMO_READY_TIMEOUT_S):
                    await asyncio.gather(*(self._require_ready(session, peer) for peer in self._peers))
                    verifier_key = await self._make_ledger(session, with_sample)
                    await self._write_policy(session, verifier_key)
                    self._verifier_key = verifier_key
            except TimeoutError as error:
                reason = f"the cluster did not come up within {limits.DEMO_READY_TIMEOUT_S:.0f} s"
                raise self._failure(reason) from error
        if has_gateway:
            # Only now, so that the kernel cannot choose the port of a node.
            self._gateway.listen(_HOST, self._postgres_port)
        elif self._postgres_port:
            _print_line(f"warning: --postgres-port needs the gateway: {install_advice('gateway')}")
        await self._desk.start()
        self._write_ready_file()
        sys.stdout.write(ready_text(self._peers, verifier_key, self._policy_file, self._gateway.address))
        sys.stdout.flush()

    async def _require_ready(self, session: aiohttp.ClientSession, peer: Peer) -> None:
        await self._until_ready(session, peer)
        if peer.id in self._supervisor.given_up:
            raise self._failure("a node cannot start")
        self._unready.discard(peer.id)

    def _failure(self, reason: str) -> DemoFailed:
        """An error that quotes the logs of the nodes that are not ready, or else of all nodes."""
        failed = sorted(self._supervisor.given_up or self._unready or (peer.id for peer in self._peers))
        errors = [f"\n  {node_id}: {self._supervisor.last_error(node_id)}" for node_id in failed]
        return DemoFailed(reason + "".join(errors))

    async def _until_serving(self, node_id: str) -> None:
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=5)) as session:
            await self._until_ready(session, next(peer for peer in self._peers if peer.id == node_id))

    async def _until_ready(self, session: aiohttp.ClientSession, peer: Peer) -> None:
        while peer.id not in self._supervisor.given_up:
            try:
                async with session.get(f"{peer.http_url}/readyz") as response:
                    if response.status == 200:
                        return
            except aiohttp.ClientError:
                pass  # it does not listen yet
            if await self._was_removed(session, peer):
                _print_line(f"{peer.id} was removed from the cluster; it runs, but is not a member")
                return
            await asyncio.sleep(0.05)

    async def _was_removed(self, session: aiohttp.ClientSession, peer: Peer) -> bool:
        """Whether the cluster has removed this node, as another node says."""
        for other in self._peers:
            if other is not peer and other.id not in self._supervisor.given_up:
                try:
                    async with session.get(f"{other.http_url}/v1/cluster?consistency=strong") as response:
                        if response.status == 200:
                            members = (await response.json())["members"]
                            return all(member["id"] != peer.id for member in members)
                except aiohttp.ClientError:
                    continue  # it does not listen yet
        return False

    async def _make_ledger(self, session: aiohttp.ClientSession, with_sample: bool) -> str:
        """Create the ledger and its tables if they are missing; return its verifier key."""
        ledger_url = f"/v1/ledgers/{sample.LEDGER}"
        described = await self._until_done(session, "PUT", ledger_url)
        await self._until_done(session, "PUT", f"{ledger_url}/tables/{sample.TABLE}")
        if with_sample:
            await self._load(session, sample.steps())
            await self._add_declared_tables(session)
        return str(json.loads(described)["verifier_key"])

    async def _add_declared_tables(self, session: aiohttp.ClientSession) -> None:
        try:
            for table, declaration in sample.DECLARED_TABLES.items():
                path = f"/v1/ledgers/{sample.LEDGER}/tables/{table}"
                await self._until_done(session, "PUT", path, json.dumps(declaration).encode())
        except _Refused as error:
            if error.status != 409:
                raise
            # The user has changed or dropped a table, or has one of that name.
            _print_line(f"the sample ledger keeps its tables as they are: {error}")
        else:
            await self._load(session, sample.declared_steps())

    async def _load(self, session: aiohttp.ClientSession, steps: Iterator[sample.Step]) -> None:
        """Commit the sample transactions that the ledger does not have yet, each as its own principal."""
        path = f"/v1/ledgers/{sample.LEDGER}/transactions"
        log_key = load_log_keys(self._log_key_file)[0]
        signer = NodeRequests(lambda: log_key)
        for step in steps:
            if await self._is_loaded(session, step):
                continue
            headers = signer.headers("POST", path, step.principal)
            headers["Idempotency-Key"] = f"stele-demo-sample-{step.name}"
            headers["Stele-Context"] = json.dumps(step.context)
            body = json.dumps({"operations": step.operations}).encode()
            try:
                await self._until_done(session, "POST", path, body, headers)
            except _Refused as error:
                _print_line(f"the sample ledger refuses the sample, and keeps its documents: {error}")
                return

    async def _is_loaded(self, session: aiohttp.ClientSession, step: sample.Step) -> bool:
        """Whether a transaction of the sample data is committed, judged by the first revision that it writes.

        Its idempotency key cannot tell, because data from earlier releases has other keys.
        """
        first = step.operations[0]
        path = f"/v1/ledgers/{sample.LEDGER}/tables/{first['table']}/documents/{quote(first['key'])}"
        try:
            await self._until_done(session, "GET", f"{path}?version={step.first_version}")
        except _Refused as error:
            return error.status != 404  # A revision that was erased or dropped was loaded, too.
        return True

    async def _write_policy(self, session: aiohttp.ClientSession, verifier_key: str) -> None:
        """Write a trust policy for the sample ledger: the log key, a majority of voters."""
        while True:
            cluster = json.loads(await self._until_done(session, "GET", "/v1/cluster?consistency=strong"))
            voters = {member["id"] for member in cluster["members"] if member["voter"]}
            answer = json.loads(await self._until_done(session, "GET", "/v1/cluster/keys"))
            keys = {
                each["node"]: each["verifier_keys"][0]
                for each in answer["replicas"]
                if each["state"] == "active" and each["node"] in voters
            }
            if keys.keys() == voters:
                break
            await asyncio.sleep(0.05)
        text = policy_text(verifier_key, keys, required=len(voters) // 2 + 1)
        write_whole(self._policy_file, text.encode())

    async def _until_done(
        self,
        session: aiohttp.ClientSession,
        method: str,
        path: str,
        body: bytes | None = None,
        headers: dict[str, str] | None = None,
    ) -> bytes:
        """Send a request to the nodes in turn until one succeeds. It must be idempotent."""
        while True:
            if len(self._supervisor.given_up) > (len(self._peers) - 1) // 2:
                raise self._failure("too few nodes can start to form a cluster")
            for peer in self._peers:
                try:
                    async with session.request(
                        method, peer.http_url + path, data=body, headers=headers
                    ) as response:
                        answer = await response.read()
                except aiohttp.ClientError:
                    continue
                if response.status < 300:
                    return answer
                if response.status != 503:
                    message = f"{method} {path} was answered {response.status}: {answer.decode()}"
                    raise _Refused(message, response.status)
            await asyncio.sleep(0.1)


def _check_ports(port: int, nodes: int) -> None:
    """Raise DemoFailed if a port of any node is in use."""
    for number in range(nodes):
        _check_free(port + number)
        _check_free(port + _RAFT_PORT_OFFSET + number)


def _check_free(port: int) -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((_HOST, port))
        except OSError as error:
            raise DemoFailed(f"port: {port} is in use; choose another with --port") from error


def _print_line(text: str) -> None:
    sys.stderr.write(f"steled demo: {text}\n")
    sys.stderr.flush()
