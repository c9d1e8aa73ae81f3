"""`stele witness` and `stele checkpoint cosign`: run a witness, and have witnesses cosign a checkpoint."""

from __future__ import annotations

import asyncio
from pathlib import Path

from aiohttp import web

from stele.cli.options.connection import CONNECTION, Connection, File, read_policy
from stele.cli.process.exits import InputError, UsageError, complain
from stele.client import SteleError, Unavailable
from stele.client.transport.proxies import service_session
from stele.client.trust.witnesses import ask_witness, has_cosigned
from stele.common.outputs import output_file
from stele.format.cosignature import Cosigner
from stele.format.errors import InvalidNote
from stele.key_files.private_keys import PrivateKeyInvalid, load_or_create_key
from stele.verify.checkpoint import parse_checkpoint
from stele.verify.errors import Unsigned
from stele.verify.policy import TrustPolicy
from stele.witness.records import Records, WitnessDamaged
from stele.witness.server import WitnessService


def witness(
    *, name: str, logs: Path, data: Path, key: Path | None = None, host: str = "127.0.0.1", port: int = 7480
) -> None:
    """Run a witness (C2SP tlog-witness), which cosigns append-only logs.

    Serves POST /add-checkpoint over HTTP. Put a proxy in front of it for TLS.

    Parameters
    ----------
    name
        The witness's name, such as witness.example/w1.
    logs
        A policy file whose log lines name the logs to witness.
    data
        The directory with the checkpoints cosigned so far. After losing it, use a new name and key.
    key
        The file of the witness's key, created if it does not exist; by default key.pem in the data directory.
        Or the pkcs11: URI of a key in hardware.
    host
        The address to listen on.
    port
        The port to listen on.
    """
    policy = read_policy(logs)
    if not policy.logs:
        raise UsageError(f"{logs} names no log")
    try:
        records = Records(data)
        cosigner = Cosigner(name, load_or_create_key(key or data / "key.pem"))
    except (WitnessDamaged, PrivateKeyInvalid, InvalidNote) as error:
        raise InputError(str(error)) from error
    complain(f"witness {cosigner.verifier_key()} for {', '.join(log.name for log in policy.logs)}")
    try:
        asyncio.run(_serve(WitnessService(cosigner, policy.logs, records), host, port))
    except OSError as error:
        raise InputError(f"cannot listen on {host}:{port}: {error.strerror or error}") from error
    finally:
        records.close()


async def _serve(service: WitnessService, host: str, port: int) -> None:
    runner = web.AppRunner(service.application(), access_log=None)
    await runner.setup()
    try:
        await web.TCPSite(runner, host, port).start()
        complain(f"listening on http://{host}:{port}/add-checkpoint")
        await asyncio.Event().wait()
    finally:
        await runner.cleanup()


def cosign_checkpoint(ledger: str, /, *, file: File = None, connection: Connection = CONNECTION) -> None:
    """Have the policy's witnesses cosign the newest checkpoint, and write it.

    Asks each witness whose URL is in the policy. Ends with exit code 5 when the policy's quorum is not
    reached.
    """
    if connection.policy is None:
        raise UsageError("give the policy that names the witnesses: --policy FILE")
    policy = read_policy(connection.policy)
    note = asyncio.run(_cosigned(ledger, policy, connection))
    with output_file(file, "a checkpoint") as out:
        out.write(note.encode())
    try:
        parse_checkpoint(note, policy.for_origin(note.partition("\n")[0]))
    except Unsigned as error:  # The log's own signature was verified on receipt.
        raise Unavailable(f"the quorum of {connection.policy} is not reached: {error}") from error


async def _cosigned(name: str, policy: TrustPolicy, connection: Connection) -> str:
    # The log's signature is enough here: the cosignatures are only being requested.
    client = connection.open_async(connection.log_trust(policy), connection.memory())
    async with client, service_session() as session:
        ledger = client.ledger(name)
        # Witnesses without a URL are replicas, whose cosignatures the cluster collects itself.
        checkpoint = await ledger.checkpoint(cosigners=policy.cosigners(without_outside=True))
        opened = (await ledger.guard()).open(checkpoint.note)
        note = checkpoint.note

        async def fetch(old: int, new: int) -> list[bytes]:
            return [bytes.fromhex(text) for text in (await ledger.consistency(old, new)).path]

        for label, each in policy.witnesses.items():
            if each.url is None or has_cosigned(note, each.key):
                continue
            try:
                note += await ask_witness(session, each, checkpoint.note, opened, fetch)
            except SteleError as error:
                complain(f"{label}: {error}")
        return note
