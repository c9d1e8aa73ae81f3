"""The command `steled init`: creates all files that the hosts of a cluster need."""

from __future__ import annotations

import ipaddress
import json
import os
import re
import shlex
import sys
import tomllib
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from node import certificates, limits
from node.access.first_token import first_token_of
from node.cli.exits import EXIT_FAILED, EXIT_OK, EXIT_USAGE, fail
from node.config import ConfigInvalid, Peer, address, check_data_path, check_identifier, is_loopback
from node.trust.keys.signing_keys import create_log_key
from node.upkeep.recovery import RECOVERED_VOTERS
from stele.common.drafts import one_writer
from stele.common.files import NotPrivate, read_private, write_private, write_whole
from stele.common.text import decode
from stele.format.api_token import new_token
from stele.hardware import HardwareKey, HardwareKeyError, is_key_uri
from stele.key_files.private_keys import encode_private_key

KEY_FILE_SIZE_BYTES_MAX = 64 << 10

_HOST_NAME = re.compile("[A-Za-z0-9_.-]{1,253}")


def init(
    *nodes: str,
    cluster: str = "stele",
    out: Path = Path("cluster"),
    http_port: int = 7400,
    raft_port: int = 7500,
    data_dir: Path = Path("/var/lib/stele"),
    config_dir: Path = Path("/etc/stele"),
    log_key: Path | None = None,
    survivor: str | None = None,
) -> int:
    """Create settings, certificates, keys, and an administrator's token for a cluster.

    In a folder with an existing cluster, name only new nodes. Their files are created, and existing files are
    kept. Add the nodes while the cluster runs (stele cluster add).

    Parameters
    ----------
    nodes
        Each node with its zone and the address of its host: n0,zone-a,10.0.1.11
    cluster
        Name of the cluster.
    out
        Folder for the files. Keep ca-key.pem and admin.token off the hosts.
    http_port
        Port of the HTTP API.
    raft_port
        Port of replication.
    data_dir
        Directory of the database on the hosts. A relative path is made absolute. A further node on a loopback
        address gets DATA_DIR-ID.
    config_dir
        Directory of the settings, certificates and keys on the hosts. To run a node on this machine without
        copying them, give the same folder as for --out.
    log_key
        File with the log key of a cluster that is restored from a backup or taken over by a standby, or the
        pkcs11: URI of that key. Default: create a new key. Name three nodes, and restore on one of them: the
        other two join by themselves, with steled restore --add-peers.
    survivor
        After the loss of a majority: the only node in the folder that stays, for steled recover. Its settings
        get the new nodes as peers. The former settings of all nodes are kept as ID.toml.former.
    """
    try:
        check_identifier("cluster", cluster)
        # A node resolves relative paths against its working directory, which is not this one.
        data_dir, config_dir = (Path(os.path.abspath(each)) for each in (data_dir, config_dir))
        check_data_path("data_dir", data_dir)
        check_data_path("config_dir", config_dir)
        new = [_node(each, http_port, raft_port) for each in nodes]
        if not new:
            raise ConfigInvalid("nodes: name at least one, such as n0,zone-a,10.0.1.11")
        members = _members(out, cluster)
        if survivor is not None and survivor not in [each.id for each in members]:
            raise ConfigInvalid(f"survivor: {out} has no settings of a node {survivor}")
        written = _write(members, new, cluster, out, data_dir, config_dir, log_key, survivor)
    except ConfigInvalid as error:
        return fail(str(error), EXIT_USAGE)
    except (certificates.CertificatesFailed, NotPrivate) as error:
        return fail(str(error), EXIT_FAILED)
    except OSError as error:
        return fail(f"{error.filename or out}: {error.strerror}", EXIT_FAILED)
    sys.stdout.write("".join(f"{each}\n" for each in written))
    sys.stdout.flush()
    is_first = out / "log-key.pem" in written
    sys.stderr.write(_next_steps(new, out.absolute(), config_dir, is_first, log_key is not None, survivor))
    if len(members) == 1 and survivor is None:
        settings = _toml({"join": True, "peers": [str(each) for each in (*members, *new)]})
        sys.stderr.write(
            f"Afterwards, change these settings of {members[0].id}. Otherwise it cannot rejoin after losing "
            f"its disk, and may form a second, empty cluster:\n{settings}"
        )
    return EXIT_OK


def _next_steps(
    new: Sequence[Peer], out: Path, config_dir: Path, is_first: bool, restores: bool, survivor: str | None
) -> str:
    """Instructions for a new cluster, a restored or recovered one, or further nodes."""
    lines = ["", "Next, to restore a backup:" if restores else "Next:"]
    voters = len(new) + (survivor is not None)
    grows = voters in RECOVERED_VOTERS and (restores or survivor is not None)
    options = "--reason REASON" + (" --add-peers" if grows else "")
    wait = "stele cluster status --wait" + (f" --voters {voters}" if grows else "")
    if survivor is not None:
        config = shlex.quote(str(config_dir / f"{survivor}.toml"))
        lines += [
            f"  On the host of {survivor}, stop the node, and copy {survivor}.toml to {config_dir}. Then:",
            f"    steled recover --config {config} {options}",
            f"    steled serve --config {config}",
        ]
    for node in new:
        config = shlex.quote(str(config_dir / f"{node.id}.toml"))
        lines.append(f"  On {node.raft_host}:")
        if out.resolve() != config_dir.resolve():
            files = f"ca.pem, log-key.pem, {node.id}.pem, {node.id}-key.pem and {node.id}.toml"
            lines.append(f"    copy {files} to {config_dir}, owned by the node's user")
        if restores and node == new[0]:
            lines.append(f"    steled restore BACKUPS --config {config} --policy POLICY {options}")
        lines.append(f"    steled serve --config {config}")
    if is_first:
        token = "OLD_ADMIN_TOKEN_FILE" if restores else shlex.quote(str(out / "admin.token"))
        lines += [
            "  On this machine:",
            f"    export STELE_ENDPOINTS={shlex.quote(','.join(node.http_url for node in new))}",
            f"    export STELE_CA_FILE={shlex.quote(str(out / 'ca.pem'))} STELE_TOKEN_FILE={token}",
            f"    {wait}",
        ]
    else:
        lines.append(f"  Then run {wait}" if grows else "  Then add each node with stele cluster add.")
    if restores and len(new) > 1:
        others = "become voters by themselves" if grows else "wait for stele cluster add"
        lines.append(f"Restore on one node only. The others {others}.")
    if restores:
        lines.append(
            "A restored cluster keeps the API tokens of its backup. The new admin.token is NOT valid, unless "
            "the old cluster never had a token."
        )
        lines += [
            "Or, after a takeover, when steled recover has already run on the standby:",
            "  Restore nothing, and keep its settings and log key. Copy only ca.pem and its new certificate",
            "  and key there, and start it. The API tokens stay the same.",
        ]
    return "".join(f"{line}\n" for line in lines)


def _node(text: str, http_port: int, raft_port: int) -> Peer:
    """Parse `id,zone,host`. Raises ConfigInvalid."""
    node_id, zone, host, *more = [*text.split(","), "", ""]
    if any(more) or not (_HOST_NAME.fullmatch(host) or _is_address(host)):
        raise ConfigInvalid(f"nodes: {text!r} is not of the form id,zone,host, such as n0,zone-a,10.0.1.11")
    check_identifier("nodes", node_id)
    check_identifier("nodes", zone)
    http_url = f"https://{address(host, http_port)}"
    return Peer(id=node_id, zone=zone, raft_host=host, raft_port=raft_port, http_url=http_url)


def _write(
    found: Sequence[Peer],
    new: Sequence[Peer],
    cluster: str,
    out: Path,
    data_dir: Path,
    config_dir: Path,
    log_key: Path | None,
    survivor: str | None,
) -> list[Path]:
    """Write the settings, keys and certificates for the `new` nodes to `out`; return the new files.

    `found` are the nodes in `out`. Raises ConfigInvalid, CertificatesFailed and OSError.
    """
    members = [each for each in found if survivor in (None, each.id)]
    known = sorted({each.id for each in found} & {each.id for each in new})
    if known:
        raise ConfigInvalid(
            f"nodes: the cluster in {out} has {', '.join(known)} already. Name only new nodes; to create all "
            "files again, give another folder"
        )
    peers = [*members, *new]
    lost = f". If a node in {out} is lost or removed, delete its settings there" if members else ""
    for what, values in (("id", [each.id for each in peers]), ("host", [each.raft_host for each in peers])):
        repeated = next((each for each in values if values.count(each) > 1), None)
        if repeated is not None:
            raise ConfigInvalid(f"nodes: two nodes of the cluster have the {what} {repeated}{lost}")
    if len(peers) > limits.VOTERS_MAX:
        raise ConfigInvalid(
            f"nodes: a cluster has at most {limits.VOTERS_MAX}, and this would be {len(peers)}{lost}"
        )
    secrets = [each for each in (out / "log-key.pem", out / "admin.token") if each.exists()]
    if secrets and not members:
        raise ConfigInvalid(
            f"out: {secrets[0]} belongs to another cluster, and would be lost: give another folder. To add "
            "nodes to that cluster, copy the .toml file of one of its nodes there first"
        )
    if members and log_key is not None:
        raise ConfigInvalid(f"log_key: the cluster in {out} has one; give another folder")
    key = None if log_key is None else _key_file(log_key)
    out.mkdir(parents=True, exist_ok=True, mode=0o700)
    with one_writer(out / "admin.token"):
        if _members(out, cluster) != found:
            raise ConfigInvalid(f"out: another command has added nodes to {out}: check its files")
        before = set(out.glob("*"))
        hosts = {each.id: [each.raft_host] for each in new}
        certificates.create(out, cluster, [*hosts], limits.CERTIFICATE_VALID_DAYS, hosts)
        shared: dict[str, Any] = {"cluster": cluster, "data_dir": str(data_dir)}
        if members or key is not None:
            # Before its backup is restored, a node with the old log key must not bootstrap a new cluster.
            shared["join"] = True
        if not members:
            token = new_token()
            if key is None:
                create_log_key(out / "log-key.pem")
            else:
                write_private(out / "log-key.pem", key)
            write_private(out / "admin.token", f"{token}\n".encode())
            shared["first_token"] = first_token_of(token)
        # Nodes on loopback addresses share one machine, so each needs its own data directory.
        local = [each for each in peers if is_loopback(each.raft_host)]
        for each in new:
            settings = {
                "node_id": each.id,
                "zone": each.zone,
                **shared,
                **({"data_dir": f"{data_dir}-{each.id}"} if each in local[1:] else {}),
                **_settings(each, config_dir),
                "peers": [str(peer) for peer in peers],
            }
            write_whole(out / f"{each.id}.toml", _toml(settings).encode())
        if survivor is not None:
            _keep_only(out, survivor, found, peers)
        return sorted(set(out.glob("*")) - before)


def _keep_only(out: Path, survivor: str, former: Sequence[Peer], peers: Sequence[Peer]) -> None:
    """Give the survivor its new peers, and set the former nodes' settings aside. Raises OSError."""
    for each in former:
        path = out / f"{each.id}.toml"
        content = path.read_bytes()
        write_whole(path.with_suffix(".toml.former"), content)
        if each.id == survivor:
            settings = tomllib.loads(decode(content)) | {"join": True, "peers": [str(peer) for peer in peers]}
            write_whole(path, _toml(settings).encode())
        else:
            path.unlink()


def _key_file(log_key: Path) -> bytes:
    """The content of log-key.pem for a file or a URI. Raises ConfigInvalid and NotPrivate."""
    if not is_key_uri(log_key):
        return read_private(log_key, KEY_FILE_SIZE_BYTES_MAX)
    try:
        return encode_private_key(HardwareKey.open(str(log_key)))
    except HardwareKeyError as error:
        raise ConfigInvalid(
            f"log_key: {error}. If only the nodes reach the token, run steled keys find on one of them, and "
            "give a file with its output"
        ) from error


def _members(out: Path, cluster: str) -> list[Peer]:
    """The nodes whose settings are in the folder. Raises ConfigInvalid and OSError.

    A node that is listed in `peers` but has no settings file is omitted: it was lost or removed.
    """
    found: dict[str, Peer] = {}
    present: set[str] = set()
    for path in sorted(out.glob("*.toml")):
        try:
            settings = tomllib.loads(decode(path.read_bytes()))
            peers = [Peer.parse(each) for each in settings["peers"]]
            own_cluster, node_id = settings["cluster"], settings["node_id"]
        except (ValueError, KeyError, TypeError) as error:
            raise ConfigInvalid(f"out: {path} does not have the settings of a node: {error}") from error
        if own_cluster != cluster:
            raise ConfigInvalid(f"cluster: {path} is of cluster {own_cluster!r}, not of {cluster!r}")
        found.update((each.id, each) for each in peers)
        present.add(node_id)
    return [each for each in found.values() if each.id in present]


def _settings(node: Peer, config_dir: Path) -> dict[str, Any]:
    """The settings of a node for its addresses and files."""
    # On its own host, a host name may resolve to loopback, where no other machine reaches the node.
    listen = node.raft_host if _is_address(node.raft_host) else "0.0.0.0"  # noqa: S104
    certificate, key = str(config_dir / f"{node.id}.pem"), str(config_dir / f"{node.id}-key.pem")
    authority = str(config_dir / "ca.pem")
    return {
        "http_host": listen,
        "http_port": int(node.http_url.rpartition(":")[2]),
        "http_certificate_file": certificate,
        "http_key_file": key,
        "http_ca_file": authority,
        "http_client_ca_file": authority,
        "access_control": True,
        "raft_host": listen,
        "raft_port": node.raft_port,
        "raft_certificate_file": certificate,
        "raft_key_file": key,
        "raft_ca_file": authority,
        "log_key_file": str(config_dir / "log-key.pem"),
    }


def _is_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def _toml(settings: dict[str, Any]) -> str:
    """Encode settings as TOML.

    Its strings, numbers, booleans and lists are the same as in JSON.
    """
    lines = []
    for name, value in settings.items():
        if isinstance(value, list):
            lines += [f"{name} = [", *(f"    {_scalar(each)}," for each in value), "]"]
        else:
            lines.append(f"{name} = {_scalar(value)}")
    return "".join(f"{line}\n" for line in lines)


def _scalar(value: str | int) -> str:
    return json.dumps(value, ensure_ascii=False)
