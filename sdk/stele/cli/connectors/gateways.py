"""`stele gateway`: serve PostgreSQL clients, or store the records of log shippers in a ledger."""

from __future__ import annotations

import logging
import re
import socket
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from cyclopts import App, Parameter

from stele.cli.connectors.key_secret import read_key_secret
from stele.cli.options.connection import ENDPOINTS_DEFAULT, Connection, KeyText, Local
from stele.cli.process.exits import InputError, UsageError, complain
from stele.cli.process.running import host_and_port, needing_extra, run_until_stopped
from stele.client import Client
from stele.client.limits import TIMEOUT_S_DEFAULT
from stele.client.transport.credentials import TokenSource
from stele.client.trust.memory import InProcessMemory
from stele.format.errors import InvalidName
from stele.format.names import check_ledger_name, check_table_name
from stele.gateway.limits import CONNECTIONS_MAX_DEFAULT
from stele.receiver import limits as receiver_limits
from stele.receiver.records import TIME_FIELDS, UID_FIELD, KeyRules
from stele.runner.listening import TlsMissing

if TYPE_CHECKING:
    from stele.gateway.server import Gateway
    from stele.receiver.server import Receiver

gateway_app = App(name="gateway", help="Serve clients of PostgreSQL, or receive logs.")

# A name in an environment variable may contain spaces.
_Fields = Annotated[list[str] | None, Parameter(negative=(), env_var_split=lambda _, name: [name])]


class _GatewayMemory(InProcessMemory):
    _reset_advice = "restart the gateway with the current policy or key"


@gateway_app.command
def postgres(
    *,
    listen: Annotated[str, Parameter(env_var="STELE_GATEWAY_LISTEN")] = "127.0.0.1:5432",
    tls_certificate_file: Annotated[
        Path | None, Parameter(env_var="STELE_GATEWAY_TLS_CERTIFICATE_FILE")
    ] = None,
    tls_key_file: Annotated[Path | None, Parameter(env_var="STELE_GATEWAY_TLS_KEY_FILE")] = None,
    connections_max: Annotated[
        int, Parameter(env_var="STELE_GATEWAY_CONNECTIONS_MAX")
    ] = CONNECTIONS_MAX_DEFAULT,
    commit_in_parts: Annotated[bool, Parameter(env_var="STELE_GATEWAY_COMMIT_IN_PARTS")] = False,
    cosigned: Annotated[bool, Parameter(env_var="STELE_GATEWAY_COSIGNED")] = False,
    metrics_listen: Annotated[str | None, Parameter(env_var="STELE_GATEWAY_METRICS_LISTEN")] = None,
    endpoints: Annotated[str, Parameter(env_var="STELE_ENDPOINTS")] = ENDPOINTS_DEFAULT,
    local: Local = None,
    policy: Annotated[Path | None, Parameter(env_var="STELE_POLICY")] = None,
    verifier_key: Annotated[KeyText, Parameter(env_var="STELE_VERIFIER_KEY")] = None,
    ca_file: Annotated[Path | None, Parameter(env_var="STELE_CA_FILE")] = None,
    timeout_s: Annotated[float, Parameter(env_var="STELE_TIMEOUT_S")] = TIMEOUT_S_DEFAULT,
) -> None:
    """Speak the protocol of PostgreSQL. The database is a ledger, and the password is a token.

    The gateway has no token of its own.

    Parameters
    ----------
    listen
        HOST:PORT for clients, or fd://N for an inherited socket. An address
        beyond the loopback needs --tls-certificate-file.
    tls_certificate_file
        PEM file of the gateway's certificate.
    tls_key_file
        PEM file of its private key, unless that is in the file of the certificate.
    connections_max
        Further connections are refused.
    commit_in_parts
        Begin every connection with stele.commit_in_parts = on. Writes beyond the limits of a
        transaction then commit in parts, and are not atomic.
    cosigned
        Begin every connection with stele.cosigned = on, so that its reads are verified. Needs --policy.
    metrics_listen
        Serve Prometheus metrics at this HOST:PORT.
    endpoints
        Addresses of one or more nodes, separated by commas.
    policy
        A trust policy. It verifies receipts, and cosigned reads.
    verifier_key
        Key of the log, which verifies receipts without a policy.
    ca_file
        PEM file of the authority that certifies the nodes. By default, this machine's authorities.
    timeout_s
        Deadline of a call to the cluster, including retries, in seconds.
    """
    with needing_extra("gateway"):
        import uvloop

        from stele.cli.connectors.server_tls import ServerTls
        from stele.gateway.server import Gateway
    _check_listener(connections_max, tls_certificate_file, tls_key_file)
    if cosigned and policy is None:
        raise UsageError("--cosigned needs --policy")
    connection = Connection(
        endpoints=endpoints, local=local, policy=policy, verifier_key=verifier_key, ca_file=ca_file
    )
    trust, cluster_tls = connection.trust(first_use=True), connection.tls()
    # A key that is trusted on first use must not outlive its ledger.
    memory = _GatewayMemory() if connection.trusts else None

    def client_of(token: str | None, headers: Mapping[str, str]) -> Client:
        return Client(
            connection.endpoints,
            token=token,
            headers=headers,
            tls=cluster_tls,
            trust=trust,
            memory=memory,
            timeout_s=timeout_s,
        )

    client_of(None, {})  # Raises Invalid for malformed endpoints.
    tls = ServerTls(tls_certificate_file, tls_key_file, "postgresql") if tls_certificate_file else None
    gateway = Gateway(
        client_of,
        tls.context if tls else None,
        has_policy=policy is not None,
        connections_max=connections_max,
        commits_in_parts=commit_in_parts,
        is_cosigned=cosigned,
    )
    if tls:
        tls.export_expiry(gateway.metrics.registry, "gateway")
    logging.basicConfig(format="stele: %(message)s")
    serving = _serve(gateway, listen, "127.0.0.1:5432")
    uvloop.run(run_until_stopped(serving, gateway.metrics, metrics_listen, once=False))


@gateway_app.command
def logs(
    ledger: str,
    /,
    *,
    listen: Annotated[str, Parameter(env_var="STELE_RECEIVER_LISTEN")] = "127.0.0.1:4318",
    series: Annotated[bool, Parameter(env_var="STELE_RECEIVER_SERIES")] = False,
    table: Annotated[str, Parameter(env_var="STELE_RECEIVER_TABLE")] = "events",
    id_field: Annotated[str, Parameter(env_var="STELE_RECEIVER_ID_FIELD")] = UID_FIELD,
    time_field: Annotated[_Fields, Parameter(env_var="STELE_RECEIVER_TIME_FIELD")] = None,
    time_zone: Annotated[str | None, Parameter(env_var="STELE_RECEIVER_TIME_ZONE")] = None,
    records_field: Annotated[_Fields, Parameter(env_var="STELE_RECEIVER_RECORDS_FIELD")] = None,
    key_secret_file: Annotated[Path | None, Parameter(env_var="STELE_RECEIVER_KEY_SECRET_FILE")] = None,
    tls_certificate_file: Annotated[
        Path | None, Parameter(env_var="STELE_RECEIVER_TLS_CERTIFICATE_FILE")
    ] = None,
    tls_key_file: Annotated[Path | None, Parameter(env_var="STELE_RECEIVER_TLS_KEY_FILE")] = None,
    connections_max: Annotated[
        int, Parameter(env_var="STELE_RECEIVER_CONNECTIONS_MAX")
    ] = receiver_limits.CONNECTIONS_MAX_DEFAULT,
    metrics_listen: Annotated[str | None, Parameter(env_var="STELE_RECEIVER_METRICS_LISTEN")] = None,
    endpoints: Annotated[str, Parameter(env_var="STELE_ENDPOINTS")] = ENDPOINTS_DEFAULT,
    local: Local = None,
    ca_file: Annotated[Path | None, Parameter(env_var="STELE_CA_FILE")] = None,
    timeout_s: Annotated[
        float, Parameter(env_var="STELE_TIMEOUT_S")
    ] = receiver_limits.CLUSTER_TIMEOUT_S_DEFAULT,
) -> None:
    """Receive logs: JSON lines or arrays at /, and OTLP/HTTP at /v1/logs.

    The response is 200 only when every record is committed. The receiver has no token of its own: it passes
    on the sender's, which needs the role writer.

    Parameters
    ----------
    ledger
        The ledger, or with --series the series.
    listen
        HOST:PORT for senders, or fd://N for an inherited socket. An address
        beyond the loopback needs --tls-certificate-file.
    series
        Write to the newest open period of a series.
    table
        A write-once table. Without --series, it is created if the sender's token may do that.
    id_field
        The field or attribute with a record's id, such as event.id. Such records are stored once.
    time_field
        The field with the time of a JSON record. By default time, timestamp, @timestamp, ISODATE, ts or date.
        Repeat the option for several fields.
    time_zone
        The zone of times that have none, such as UTC or Europe/Berlin.
    records_field
        The field with the array of records in a wrapped batch, such as items. It can be repeated.
    key_secret_file
        Required. A private file with a secret for the hashes in keys, the same for all receivers.
    tls_certificate_file
        PEM file of the receiver's certificate.
    tls_key_file
        PEM file of its private key, unless that is in the file of the certificate.
    connections_max
        Further connections wait, or replace idle connections.
    metrics_listen
        Serve Prometheus metrics at this HOST:PORT.
    endpoints
        Addresses of one or more nodes, separated by commas.
    ca_file
        PEM file of the authority that certifies the nodes. By default, this machine's authorities.
    timeout_s
        Deadline of a call to the cluster, including retries, in seconds.
    """
    with needing_extra("logs"):
        import uvloop

        from stele.cli.connectors.server_tls import ServerTls
        from stele.receiver.allocator import release_large_buffers
        from stele.receiver.destination import Destination
        from stele.receiver.server import Receiver
    _check_listener(connections_max, tls_certificate_file, tls_key_file)
    try:
        check_ledger_name(ledger)
        check_table_name(table)
    except InvalidName as error:
        raise UsageError(str(error)) from error
    try:
        zone = None if time_zone is None else ZoneInfo(time_zone)
    except (ZoneInfoNotFoundError, ValueError, OSError) as error:
        raise UsageError(
            f"--time-zone {time_zone!r} is unknown: give a name such as Europe/Berlin"
        ) from error
    if (secret := read_key_secret(key_secret_file)) is None:
        raise UsageError(
            "give --key-secret-file, so that no key confirms a guess of an erased record. Create the file "
            "once, for all receivers: (umask 077; set -C; openssl rand -hex 32 > secret)"
        )
    rules = KeyRules(id_field, tuple(time_field or TIME_FIELDS), secret, zone, tuple(records_field or ()))
    connection = Connection(endpoints=endpoints, local=local, ca_file=ca_file)
    cluster_tls = connection.tls()

    def client_of(token: TokenSource | None) -> Client:
        return Client(
            connection.endpoints,
            token=token,
            tls=cluster_tls,
            timeout_s=timeout_s,
            typed=False,
            batch_writes=False,
        )

    tls = ServerTls(tls_certificate_file, tls_key_file, "http/1.1") if tls_certificate_file else None
    destination = Destination(client_of, ledger, table, is_series=series)
    receiver = Receiver(destination, rules, tls.context if tls else None, connections_max=connections_max)
    if tls:
        tls.export_expiry(receiver.metrics.registry, "receiver")
    logging.basicConfig(format="stele: %(message)s")
    release_large_buffers()
    serving = _serve(receiver, listen, "127.0.0.1:4318")
    uvloop.run(run_until_stopped(serving, receiver.metrics, metrics_listen, once=False))


def _check_listener(connections_max: int, certificate_file: Path | None, key_file: Path | None) -> None:
    if connections_max < 1:
        raise UsageError("--connections-max must be at least 1")
    if key_file is not None and certificate_file is None:
        raise UsageError("--tls-key-file needs --tls-certificate-file")


async def _serve(gateway: Gateway | Receiver, listen: str, example: str) -> None:
    server: Any
    try:
        if inherited := re.fullmatch("fd://([0-9]{1,6})", listen):
            server = await gateway.listen(socket.socket(fileno=int(inherited[1])))
        else:
            server = await gateway.listen(host_and_port("--listen", listen, example))
    except TlsMissing as error:
        raise UsageError(f"{error}: give --tls-certificate-file and --tls-key-file") from error
    except (OSError, ValueError) as error:
        raise InputError(f"cannot listen on {listen}: {error}") from error
    host, port = server.sockets[0].getsockname()[:2]
    complain(f"listening on {f'[{host}]' if ':' in host else host}:{port}")
    await gateway.serve(server)
