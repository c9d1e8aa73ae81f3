"""The command `steled demo`."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from node import limits
from node.cli.exits import EXIT_FAILED, EXIT_USAGE, fail
from node.config import ConfigInvalid
from node.demo.cluster import DemoFailed, run_demo


def demo(
    *,
    data: Path = Path("stele-demo"),
    nodes: int = 3,
    port: int = 7400,
    postgres_port: int = 0,
    ready_file: Path | None = None,
    sample: bool = True,
    insecure: Annotated[bool, Parameter(negative="")] = False,
    allow_erasure: Annotated[bool, Parameter(env_var="STELED_ALLOW_ERASURE")] = True,
    seal_interval_s: Annotated[float, Parameter(env_var="STELED_SEAL_INTERVAL_S")] = limits.SEAL_INTERVAL_S,
) -> int:
    """Run a cluster on this machine, with a process for each node and a sample ledger.

    The nodes take settings from the environment, such as STELED_LOG_LEVEL=debug. The demo chooses these
    itself, and ignores their variables: node_id, cluster, zone, data_dir, peers, join, log_key_file,
    cosigner_key_file, insecure, access_control, first_token, and all that begin with http_ or raft_.

    Parameters
    ----------
    data
        Directory of the cluster. A cluster that exists in it continues with its data.
    nodes
        Number of nodes, spread over the zones zone-a, zone-b, zone-c, ….
    port
        Node i serves HTTP on port + i and replicates on port + 100 + i.
    postgres_port
        Port for psql and other clients of PostgreSQL; 0 chooses a free one. Needs the extra `gateway` of
        stele-ledger. The gateway takes STELE_GATEWAY_ settings from the environment.
    ready_file
        A file with one line of JSON, written when the cluster is ready, and again after each restart of a
        node.
    sample
        Fill the sample ledger with a few hundred fictitious vehicle registrations.
    insecure
        Replicate over plain TCP instead of mutual TLS.
    allow_erasure
        The setting of this name, for every node.
    seal_interval_s
        The longest time in seconds until a committed block is sealed. 0 turns proofs off: for benchmarks
        only.
    """
    try:
        return run_demo(
            data=data,
            nodes=nodes,
            port=port,
            postgres_port=postgres_port,
            ready_file=ready_file,
            sample=sample,
            insecure=insecure,
            allow_erasure=allow_erasure,
            seal_interval_s=seal_interval_s,
        )
    except ConfigInvalid as error:
        return fail(str(error), EXIT_USAGE)
    except DemoFailed as error:
        return fail(str(error), EXIT_FAILED)
