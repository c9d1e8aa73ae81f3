"""The texts of a demo: what it prints when it is ready, and the trust policy that it writes."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from node.config import Peer
from node.demo import sample


def ready_text(
    peers: Sequence[Peer], verifier_key: str, policy_file: Path, postgres: tuple[str, int] | None = None
) -> str:
    """Build the message that the demo prints when ready: addresses and commands to try.

    The commands work in the shell in which the demo was started.
    """
    first = peers[0].http_url
    documents = f"{first}/v1/ledgers/{sample.LEDGER}/tables/{sample.TABLE}/documents"
    stele = _stele_command()
    names = ", ".join(f"{peer.id} in {peer.zone}: {peer.http_url}" for peer in peers)
    of_vehicle = f"{sample.LEDGER} {sample.TABLE} {sample.FIRST_VIN}"
    psql = ""
    if postgres is not None:
        psql = f"  clients of PostgreSQL: psql -h {postgres[0]} -p {postgres[1]} {sample.LEDGER}\n"
    return (
        f"\nStele is running.\n  {names}\n  console: {first}/console\n  API: {first}/docs\n"
        f"  drivers of Amazon QLDB: AWS_ENDPOINT_URL_QLDB_SESSION={first}\n{psql}"
        f"  verifier key of ledger {sample.LEDGER!r}: {verifier_key}\n"
        f"  trust policy (the log and a majority of the replicas): {policy_file}\n\n"
        "Try:\n"
        f"""  curl -X PUT {documents}/my-car -d '{{"make": "Aurora", "owner": "me"}}'\n"""
        f"  {stele} document history {of_vehicle} --endpoints {first}\n"
        f"  {stele} verify {sample.LEDGER} --endpoints {first} --key {verifier_key}\n\n"
        f"See an operator forge a ledger, and get caught: {stele} drill rewrite\n\n"
        "Ctrl-C stops the cluster; its data stays.\n"
    )


def policy_text(log_key: str, replica_keys: Mapping[str, str], required: int) -> str:
    """Build a trust policy (https://c2sp.org/tlog-policy) with a quorum of `required` replicas.

    `log_key` is the verifier key of the ledger, and `replica_keys` has those of the replicas by node id.
    """
    witnesses = [f"witness {node_id} {key}\n" for node_id, key in replica_keys.items()]
    group = f"group replicas {required} {' '.join(replica_keys)}\n"
    return f"log {log_key}\n{''.join(witnesses)}{group}quorum replicas\n"


def _stele_command() -> str:
    """The command that runs the client without an activated environment."""
    script = Path(sys.executable).with_name("stele")
    if not script.exists():
        return f"{shlex.quote(sys.executable)} -m stele.cli"
    if script.is_relative_to(Path.cwd()):
        script = script.relative_to(Path.cwd())
    return shlex.quote(str(script))
