"""The commands `steled certificates …`."""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path
from typing import Annotated

from cyclopts import App, Parameter
from cyclopts.validators import Number

from node import certificates, limits
from node.access.roles import PRINCIPAL, PRINCIPAL_RULE, RESERVED
from node.cli.exits import EXIT_FAILED, EXIT_OK, EXIT_USAGE, fail
from node.config import ConfigInvalid, check_identifier

CERTIFICATE_VALID_DAYS_MAX = 3_650

certificates_app = App(name="certificates", help="Create and renew certificates of nodes and clients.")

Days = Annotated[int, Parameter(validator=Number(gte=1, lte=CERTIFICATE_VALID_DAYS_MAX))]


@certificates_app.command(name="create")
def create_certificates(
    *,
    cluster: str,
    out: Path,
    nodes: str,
    hosts: str = "",
    days: Days = limits.CERTIFICATE_VALID_DAYS,
) -> int:
    """Create a cluster's certificate authority, and certificates for its nodes.

    Existing files are kept.

    Each node needs ca.pem, ID.pem and ID-key.pem. ca-key.pem can certify new members of the cluster: keep
    it off the nodes, in a safe place.

    Parameters
    ----------
    cluster
        Name of the cluster, as in the nodes' settings.
    out
        Folder for the certificates and their keys.
    nodes
        Ids of the nodes: n0,n1,n2.
    hosts
        Names and addresses at which clients reach the nodes' HTTP API: n0=10.0.1.11,n0=n0.example.com,n1=…
        The loopback addresses are added.
    days
        Days until the nodes' certificates expire.
    """

    def create() -> list[str]:
        node_ids = _node_ids(cluster, nodes)
        return certificates.create(out, cluster, node_ids, days, _hosts_by_node(node_ids, hosts))

    return _certify(create, out, "made")


@certificates_app.command(name="client")
def client_certificate(
    principal: str,
    /,
    *,
    cluster: str,
    out: Path,
    days: Days = limits.CERTIFICATE_VALID_DAYS,
) -> int:
    """Create a client certificate for the HTTP API, to use instead of an API token.

    The nodes need the setting http_client_ca_file. Use stele grant to give the principal a role.

    Parameters
    ----------
    principal
        The principal that the certificate authenticates.
    cluster
        Name of the cluster, as in the nodes' settings.
    out
        Folder of the certificates, with ca.pem and ca-key.pem. The file is clients/PRINCIPAL.pem in it.
    days
        Days until the certificate expires. It cannot be revoked, but the roles of its principal can.
    """
    if not PRINCIPAL.fullmatch(principal) or principal in RESERVED:
        return fail(f"a principal is {PRINCIPAL_RULE}", EXIT_USAGE)
    return _certify(lambda: [str(certificates.create_client(out, cluster, principal, days))], out, "made")


@certificates_app.command(name="renew")
def renew_certificates(
    *,
    cluster: str,
    out: Path,
    nodes: str,
    hosts: str = "",
    days: Days = limits.CERTIFICATE_VALID_DAYS,
    within_days: Annotated[int, Parameter(validator=Number(gte=0))] = CERTIFICATE_VALID_DAYS_MAX,
) -> int:
    """Replace the keys and certificates of nodes.

    Running nodes reload the files by themselves, for new connections.

    Parameters
    ----------
    cluster
        Name of the cluster, as in the nodes' settings.
    out
        Folder of the certificates, with ca.pem and ca-key.pem.
    nodes
        Ids of the nodes: n0,n1,n2.
    hosts
        New names and addresses of nodes that have moved, as with steled certificates create. The others keep
        theirs.
    days
        Days until the new certificates expire.
    within_days
        Only renew certificates that expire within this many days, and those of nodes in hosts.
    """

    def renew() -> list[str]:
        node_ids = _node_ids(cluster, nodes)
        moved = _hosts_by_node(node_ids, hosts)
        return certificates.renew(out, cluster, node_ids, days, within_days=within_days, hosts=moved)

    return _certify(renew, out, "renewed")


def _node_ids(cluster: str, nodes: str) -> list[str]:
    """Parse a list of node ids. Raises ConfigInvalid."""
    check_identifier("cluster", cluster)
    node_ids = [each.strip() for each in nodes.split(",")]
    for node_id in node_ids:
        check_identifier("nodes", node_id)
    return node_ids


def _hosts_by_node(node_ids: list[str], text: str) -> dict[str, list[str]]:
    """Parse a list of NODE=HOST. Raises ConfigInvalid."""
    found: dict[str, list[str]] = {}
    for each in filter(None, text.split(",")):
        node_id, equals, host = each.strip().partition("=")
        if node_id not in node_ids or not equals or not host:
            raise ConfigInvalid(
                f"hosts: {each!r} is not NODE=HOST, with one of the nodes {', '.join(node_ids)}"
            )
        found.setdefault(node_id, []).append(host)
    return found


def _certify(work: Callable[[], list[str]], folder: Path, what: str) -> int:
    try:
        done = work()
    except ConfigInvalid as error:
        return fail(str(error), EXIT_USAGE)
    except certificates.CertificatesFailed as error:
        return fail(str(error), EXIT_FAILED)
    sys.stdout.write(f"{folder}: {what} {', '.join(done) or 'nothing'}\n")
    return EXIT_OK
