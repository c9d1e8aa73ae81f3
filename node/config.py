"""The settings of a node.

A flag overrides an environment variable (STELED_*), which overrides the TOML file (node/cli/main.py).
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any, Literal, Self
from urllib.parse import urlsplit

from cyclopts import Parameter, Token

from consensus.limits import ADDRESS_LENGTH_MAX, ERASURE_WAIT_S, START_WAIT_S
from node import limits
from stele.format.api_token import HASH_PATTERN, KEY_ID_PATTERN
from stele.format.errors import InvalidTime
from stele.format.times import parse_time
from stele.hardware import is_key_uri
from stele.wire.query_time import TIMEOUT_S_DEFAULT, TIMEOUT_S_MAX

CLOCK_OFFSET_S_MAX = 5.0
"""How far the leader's clock may be from the median of the voters' clocks."""

CATCH_UP_RATE_MIB_S = 32
"""The rate at which a leader sends old entries and snapshots to nodes that are far behind. It must exceed the
rate of writes, or they never catch up."""

CACHE_MIB = 160
LOG_RETAINED_MIB = 256
CLOCK_DRIFT_MAX_PPM = 10_000
"""The largest clock drift that read leases allow for."""

# A host name (internationalised ones in their ASCII form), an IPv4 address, or an IPv6 address in brackets.
_HOST = r"(?P<host>[A-Za-z0-9_.-]+|\[[0-9A-Fa-f:.]+\])"
_ADDRESS = re.compile(_HOST + r":(?P<port>[0-9]{1,5})")
_HTTP_URL = re.compile("https?://" + _HOST + r"(?::(?P<port>[0-9]{1,5}))?")
_FIRST_TOKEN = re.compile(f"{KEY_ID_PATTERN}:{HASH_PATTERN}")
_IDENTIFIER = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}")
_TABLE_PATTERN = re.compile(r"\$?[A-Za-z0-9_*-]+/[A-Za-z0-9_*-]+")

S3_FOLDER = re.compile(r"s3://[A-Za-z0-9][A-Za-z0-9_.-]{2,254}(?:/(?!\.\.?(?:/|$))[^/\\*\x00-\x1f\x7f]+)*/?")
"""Matches a folder in S3, such as `s3://bucket/exports/`.

No segment may be empty, `.` or `..`, which a server might resolve to another folder.
"""

KINESIS_STREAM = re.compile(
    r"arn:aws[a-z-]*:kinesis:[a-z0-9]+(?:-[a-z0-9]+)*:[0-9]{12}:stream/[A-Za-z0-9_.-]{1,128}"
)

ZONE_DEFAULT = "zone-a"

LogLevel = Literal["debug", "info", "warning", "error"]


class ConfigInvalid(ValueError):
    """A setting that cannot work. The message begins with the name of the setting."""


class AddressInvalid(ConfigInvalid):
    """The address in `field` is malformed."""

    def __init__(self, field: str, fault: str) -> None:
        super().__init__(f"{field}: {fault}")
        self.field, self.fault = field, fault


def is_loopback(host: str) -> bool:
    """Whether only this machine can reach what listens on `host`."""
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def is_provider_url(text: str) -> bool:
    """Whether a URL is safe for requests to the OpenID provider: https, or http on loopback."""
    if not re.fullmatch(r"https?://[!-~]+", text) or "#" in text or "\\" in text:
        return False
    try:
        url = urlsplit(text)
        if not url.hostname or url.port == 0 or "@" in url.netloc:
            return False
    except ValueError:
        return False
    return url.scheme == "https" or is_loopback(url.hostname)


@dataclass(frozen=True, kw_only=True)
class Peer:
    """One node of the cluster, this one included, as every other node reaches it."""

    id: str
    zone: str
    raft_host: str
    raft_port: int
    http_url: str

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse `id,zone,raft-host:port,http-url`. Raises ConfigInvalid.

        For example `n0,zone-a,127.0.0.1:7500,http://127.0.0.1:7400`.
        """
        parts = [part.strip() for part in text.split(",")]
        if len(parts) != 4:
            raise ConfigInvalid(f"peers: {text!r} is not of the form id,zone,raft-host:port,http-url")
        identifier, zone, raft, http_url = parts
        host, port = parse_address("peers", raft)
        return cls(id=identifier, zone=zone, raft_host=host, raft_port=port, http_url=http_url.rstrip("/"))

    def __str__(self) -> str:
        return f"{self.id},{self.zone},{address(self.raft_host, self.raft_port)},{self.http_url}"


def _parse_peers(_type: Any, tokens: Sequence[Token]) -> tuple[Peer, ...]:
    return tuple(Peer.parse(token.value) for token in tokens)


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class Config:
    """Settings of one node.

    Parameters
    ----------
    node_id
        Id of this node in the cluster; one of the peers, unless it joins.
    data_dir
        Directory of this node's database. Created when missing.
    cluster
        Name of the cluster. A checkpoint's origin is cluster/ledger.
    zone
        Availability zone of this node. The cluster records it when the node is added or, for the first
        members, from peers; a node logs a warning if it has another zone there.
    http_host
        Address the HTTP API listens on.
    http_port
        Port of the HTTP API.
    http_certificate_file
        PEM file of the HTTP API's certificate, which must name the host of this node's URL in peers. Without
        it, the API has no TLS.
    http_key_file
        PEM file of its private key. Other users must not be able to read it, as with log_key_file.
    http_ca_file
        PEM file of the authority that certifies the HTTP API of the other nodes. Default: the authorities
        that this machine trusts.
    http_client_ca_file
        PEM file of the authority that certifies clients. Clients with a certificate need no token (see
        steled certificates client).
    cors_origins
        Web sites whose pages may call the API from a browser (CORS), such as https://app.example.com.
        Default: none. Set the same on every node.
    raft_host
        Address that replication listens on.
    raft_port
        Port of replication.
    peers
        The initial members of a new cluster, this node included: id,zone,raft-host:port,http-url. Default:
        this node alone. Later membership changes are stored in the cluster, not here.
    join
        Do not bootstrap a cluster: wait until an existing one adds this node (stele cluster add). peers then
        names some of its members, or only this node if its data comes from a backup (steled recover). Has no
        effect once the node has been added.
    log_key_file
        PEM file of the cluster's Ed25519 log key, which signs checkpoints, or the pkcs11: URI of a key in
        hardware. The same key on every node. The file's mode must be 0600, or 0440 for a group of this
        process.
    cosigner_key_file
        PEM file of this node's own key, which cosigns checkpoints, or the pkcs11: URI of a key in hardware.
        Created on the first start. Default: cosigner-key.pem in data_dir.
    witnesses_file
        A trust policy (C2SP tlog-policy). Its witnesses with a URL are asked to cosign every ledger's newest
        checkpoint. Their cosignatures are stored and served with it.
    witness_interval_s
        Seconds between two requests to the witnesses.
    timestamp_url
        URL of a timestamp authority (RFC 3161), which timestamps every ledger's newest checkpoint.
    timestamp_ca_file
        PEM file of the root certificates that its timestamps must chain to. Required with timestamp_url.
    timestamp_hash
        The hash in requests to the authority. Choose sha256 if it refuses sha512.
    timestamp_interval_s
        Seconds between two timestamps of a ledger that has grown.
    raft_ca_file
        PEM file of the authority that certifies the nodes of this cluster.
    raft_certificate_file
        PEM file of this node's certificate (see steled certificates).
    raft_key_file
        PEM file of its private key. Other users must not be able to read it, as with log_key_file.
    access_control
        Require an API token or a client certificate, and enforce the roles of its principal. Create the first
        token with steled token. One node with it turns access control on in the whole cluster, permanently.
    first_token
        Key id and SHA-256 of an API token, as steled init writes them. If the cluster has never had a token,
        the leader registers this one for the principal admin, valid for a year.
    oidc_issuer
        URL of an OpenID provider, exactly as in the claim iss. The API then also accepts its tokens, for the
        principals user:NAME and group:NAME. Needs access_control. Set the oidc_… settings on every node.
    oidc_audiences
        A token's claim aud must have one of these, or oidc_client_id.
    oidc_name_claim
        The claim that names the person in journals and grants, such as email. People must not be able to
        choose its value.
    oidc_program_claim
        The claim that names the sender of a token without oidc_name_claim, such as sub for programs that have
        no e-mail address. Default: such tokens are refused.
    oidc_trust_addresses
        Accept an e-mail address as a name if the token does not say whether it is verified. Set this only if
        the provider's administrators assign all addresses.
    oidc_groups_claim
        The claim that lists the person's groups; a nested one as realm_access.roles. Put a step that has dots
        in double quotes. Empty: people have no groups.
    oidc_client_id
        The console's client id at the provider. Without it, the console asks for a token only.
    oidc_client_secret_file
        File of the console's client secret, if it has one. Other users must not be able to read it.
    oidc_scopes
        The scopes that the console requests, separated by spaces.
    oidc_ca_file
        PEM file of the authority that certifies the provider. Default: those that this machine trusts.
    oidc_refresh_interval_s
        Seconds between two fetches of the provider's keys. A withdrawn key is accepted until the next one.
    approvers_file
        File of verifier keys, one a line. Approval rules, and holds that need signatures, may then name only
        these keys, and one more than must sign. So no single administrator can lock a table. The same on
        every node; changes need no restart.
    requests_per_s
        Requests a second that a principal may send to this node. Further ones are answered 429. 0: no limit.
        Needs access_control.
    insecure
        Allow the HTTP API to listen beyond loopback without TLS or access control, and replication over plain
        TCP on loopback, without the three raft_…_file settings.
    commit_timeout_s
        Seconds until a commit is answered 503 outcome-unknown.
    commit_delay_s
        After a large group of writes, the longest time in seconds to wait for others to join the next group.
        0 turns it off.
    seal_interval_s
        The longest time in seconds until a committed block is sealed, which makes it provable. 0 turns off
        seals, and so all proofs and checkpoints: for benchmarks only.
    pending_commands_max
        Commands that may wait for group commit. Further ones are refused as overloaded.
    entries_in_flight_max
        Raft entries that may be proposed and not applied yet.
    catch_up_rate_mib_s
        MiB a second that this node, as leader, sends at most to all nodes that are far behind.
    cache_mib
        MiB of memory for the caches of the store, which take it as they fill. A busy node needs about 400 MiB
        more than this. Nodes may have different values.
    log_retained_mib
        MiB of log kept for nodes that are behind or down. A node that needs older entries gets a snapshot.
    erasure_wait_s
        Seconds for which erased contents stay in this node's log while an absent member lacks their entries.
        A member that returns later needs a snapshot. Removing the member ends the wait.
    expired_pause_max_s
        The longest pause, in seconds, between two passes that clear expired contents from this node's files.
        Only a large store needs long pauses. With 3600, it can spend a fifth of a processor instead of 3 %.
    allow_erasure
        With false, this node as leader refuses all erasures and expiries, whatever the roles. Set the same on
        every node.
    start_wait_s
        Seconds for which an election waits for all voters after a node has started, so that a node with an
        old copy of its volume cannot outvote an intact node. 0 turns it off. Set the same on every node.
    read_lease
        Let the leader answer strong reads under a lease, without a round to the followers, once a majority
        has this setting. It relies on clocks, and after a leader's failure the cluster always waits for a
        whole election timeout.
    clock_drift_max_ppm
        The largest drift of any node's clock, in parts per million. Leases are shortened by it.
    clock_offset_max_s
        How far, in seconds, this node's wall clock may be from the median of all voters' clocks. Beyond that,
        it accepts no writes and transfers the leadership.
    accept_erasures_until
        Apply committed erasures that rely on a time up to this one, such as 2026-11-23T13:00:00Z, although
        this node's clock has not reached it. Needed only after the clocks of a majority were ahead together.
    accept_blocks_from
        Apply committed blocks from this time on, such as 1970-01-01T00:00:00Z, although they are more than a
        week older than earlier ones. Needed only after the clocks of a majority were wrong together.
    disk_reserve_mib
        MiB of free space that are kept on the disk of data_dir. With less, this node accepts no writes as
        leader, and transfers the leadership if another node has room. Reads and deletions continue. With
        millions of documents, the node keeps up to 1,024 MiB even if this is less.
    scrub_rows_per_s
        Revisions, buckets and checkpoints that the background scrub checks a second. 0 turns it off. By
        default, it paces itself to at least one round a week, with up to a twentieth of a core.
    query_timeout_max_s
        The most seconds that a query outside a transaction can ask for. Set the same on every node.
    strict_query_limits
        Give all queries the limits of writes: 30 seconds at most, and an error instead of a warning for a
        long scan that an index would avoid. Set the same on every node.
    read_log_tables
        Tables whose reads are logged, each as ledger/table, where * stands for any characters. Set the same
        on every node.
    read_log_file
        File to which this node appends a line of JSON for each such read. While it cannot be written, these
        reads are refused. Required with read_log_tables.
    qldb_destinations
        Where clients of QLDB may send journals: folders as s3://bucket/prefix, and ARNs of Kinesis streams.
        Default: nowhere. Credentials come from the AWS_… variables. Set the same on every node.
    log_level
        The lowest level to log. Logs are JSON lines on stderr.
    """

    node_id: str
    data_dir: Path
    log_key_file: Path
    cosigner_key_file: Path | None = None
    witnesses_file: Path | None = None
    witness_interval_s: float = limits.WITNESS_INTERVAL_S
    timestamp_url: str = ""
    timestamp_ca_file: Path | None = None
    timestamp_hash: Literal["sha256", "sha512"] = "sha512"
    timestamp_interval_s: float = limits.TIMESTAMP_INTERVAL_S
    cluster: str = "stele"
    zone: str | None = None
    http_host: str = "127.0.0.1"
    http_port: int = 7400
    http_certificate_file: Path | None = None
    http_key_file: Path | None = None
    http_ca_file: Path | None = None
    http_client_ca_file: Path | None = None
    cors_origins: Annotated[tuple[str, ...], Parameter(negative="")] = ()
    raft_host: str = "127.0.0.1"
    raft_port: int = 7500
    peers: Annotated[
        tuple[Peer, ...],
        Parameter(converter=_parse_peers, accepts_keys=False, n_tokens=1, negative=""),
    ] = ()
    join: Annotated[bool, Parameter(negative="")] = False
    raft_ca_file: Path | None = None
    raft_certificate_file: Path | None = None
    raft_key_file: Path | None = None
    access_control: Annotated[bool, Parameter(negative="")] = False
    first_token: str = ""
    approvers_file: Path | None = None
    oidc_issuer: str = ""
    oidc_audiences: Annotated[tuple[str, ...], Parameter(negative="")] = ()
    oidc_name_claim: str = "sub"
    oidc_program_claim: str = ""
    oidc_trust_addresses: Annotated[bool, Parameter(negative="")] = False
    oidc_groups_claim: str = "groups"
    oidc_client_id: str = ""
    oidc_client_secret_file: Path | None = None
    oidc_scopes: str = "openid email profile"
    oidc_ca_file: Path | None = None
    oidc_refresh_interval_s: float = 300.0
    requests_per_s: int = 0
    insecure: Annotated[bool, Parameter(negative="")] = False
    commit_timeout_s: float = limits.COMMIT_TIMEOUT_S
    commit_delay_s: float = limits.COMMIT_DELAY_S
    seal_interval_s: float = limits.SEAL_INTERVAL_S
    pending_commands_max: int = limits.PENDING_COMMANDS_MAX
    entries_in_flight_max: int = limits.ENTRIES_IN_FLIGHT_MAX
    catch_up_rate_mib_s: int = CATCH_UP_RATE_MIB_S
    cache_mib: int = CACHE_MIB
    log_retained_mib: int = LOG_RETAINED_MIB
    erasure_wait_s: float = ERASURE_WAIT_S
    expired_pause_max_s: float = 86_400.0
    allow_erasure: bool = True
    start_wait_s: float = START_WAIT_S
    read_lease: Annotated[bool, Parameter(negative="")] = False
    clock_drift_max_ppm: int = CLOCK_DRIFT_MAX_PPM
    clock_offset_max_s: float = CLOCK_OFFSET_S_MAX
    accept_erasures_until: str = ""
    accept_blocks_from: str = ""
    disk_reserve_mib: int = limits.DISK_RESERVE_MIB
    scrub_rows_per_s: int | None = None
    query_timeout_max_s: float = limits.QUERY_TIMEOUT_MAX_S
    strict_query_limits: Annotated[bool, Parameter(negative="")] = False
    read_log_tables: Annotated[tuple[str, ...], Parameter(negative="")] = ()
    read_log_file: Path | None = None
    qldb_destinations: Annotated[tuple[str, ...], Parameter(negative="")] = ()
    log_level: LogLevel = "info"

    def __post_init__(self) -> None:
        check_identifier("node_id", self.node_id)
        check_identifier("cluster", self.cluster)
        if self.zone is not None:
            check_identifier("zone", self.zone)
        check_data_path("data_dir", self.data_dir)
        _check_port("http_port", self.http_port)
        _check_port("raft_port", self.raft_port)
        if self.http_port == self.raft_port:
            raise ConfigInvalid(f"raft_port: {self.raft_port} is http_port as well; each needs its own")
        if self.first_token and not _FIRST_TOKEN.fullmatch(self.first_token):
            raise ConfigInvalid(
                "first_token: must be the key id and the SHA-256 of a token, as steled init writes it"
            )
        _check_range("requests_per_s", self.requests_per_s, 0, 1_000_000)
        if self.requests_per_s and not self.access_control:
            raise ConfigInvalid("requests_per_s: needs access_control, which tells the principals apart")
        _check_range("commit_timeout_s", self.commit_timeout_s, 0.1, 600)
        _check_range("commit_delay_s", self.commit_delay_s, 0, 1)
        check_seal_interval(self.seal_interval_s)
        _check_range("witness_interval_s", self.witness_interval_s, 0.05, 86_400)
        _check_range("timestamp_interval_s", self.timestamp_interval_s, 0.05, 31 * 86_400)
        if self.timestamp_url and self.timestamp_ca_file is None:
            raise ConfigInvalid("timestamp_ca_file: is needed with timestamp_url, to check its answers")
        _check_range("pending_commands_max", self.pending_commands_max, 1, 1_000_000)
        _check_range("entries_in_flight_max", self.entries_in_flight_max, 1, 64)
        _check_range("catch_up_rate_mib_s", self.catch_up_rate_mib_s, 1, 10_000)
        _check_range("cache_mib", self.cache_mib, 32, 65_536)
        _check_range("log_retained_mib", self.log_retained_mib, 1, 65_536)
        _check_range("erasure_wait_s", self.erasure_wait_s, 0, 86_400)
        _check_range("expired_pause_max_s", self.expired_pause_max_s, 0, 86_400)
        _check_range("start_wait_s", self.start_wait_s, 0, 3_600)
        _check_range("clock_drift_max_ppm", self.clock_drift_max_ppm, 0, 500_000)
        # Two clocks that pass are less than half a minute apart: storage/limits.py, TIME_AHEAD_US.
        _check_range("clock_offset_max_s", self.clock_offset_max_s, 0.1, 10)
        _check_time("accept_erasures_until", self.accept_erasures_until)
        _check_time("accept_blocks_from", self.accept_blocks_from)
        _check_range("disk_reserve_mib", self.disk_reserve_mib, limits.DISK_RESERVE_MIB_MIN, 1 << 20)
        _check_range("scrub_rows_per_s", self.scrub_rows_per_s or 0, 0, 1_000_000)
        _check_range("query_timeout_max_s", self.query_timeout_max_s, TIMEOUT_S_DEFAULT, TIMEOUT_S_MAX)
        if not self.peers and not self.join:
            object.__setattr__(self, "peers", (self._alone(),))
        object.__setattr__(self, "cors_origins", tuple(map(_web_origin, self.cors_origins)))
        self._check_peers()
        self._check_listening()
        self._check_read_log()
        self._check_sign_in()
        self._check_destinations()

    def _check_destinations(self) -> None:
        for each in self.qldb_destinations:
            if not (S3_FOLDER.fullmatch(each) or KINESIS_STREAM.fullmatch(each)):
                raise ConfigInvalid(
                    f"qldb_destinations: {each!r} is neither s3://bucket/prefix nor "
                    "arn:aws:kinesis:REGION:ACCOUNT:stream/NAME; wildcards are not supported"
                )

    def _check_sign_in(self) -> None:
        if not self.oidc_issuer:
            for field in ("oidc_audiences", "oidc_client_id", "oidc_client_secret_file", "oidc_ca_file"):
                if getattr(self, field):
                    raise ConfigInvalid(f"{field}: needs oidc_issuer, the URL of the provider")
            return
        if not is_provider_url(self.oidc_issuer) or "?" in self.oidc_issuer:
            raise ConfigInvalid(
                "oidc_issuer: must be an https URL without a user, query or fragment; http only on loopback"
            )
        if not self.access_control:
            raise ConfigInvalid("oidc_issuer: needs access_control, which gives people their roles")
        if not all(self.oidc_audiences) or not (self.oidc_audiences or self.oidc_client_id):
            raise ConfigInvalid("oidc_audiences: name the audience of Stele's tokens, or set oidc_client_id")
        if self.oidc_client_secret_file is not None and not self.oidc_client_id:
            raise ConfigInvalid("oidc_client_secret_file: needs oidc_client_id")
        if not self.oidc_name_claim:
            raise ConfigInvalid("oidc_name_claim: must name a claim, such as sub or email")
        if "openid" not in self.oidc_scopes.split():
            raise ConfigInvalid("oidc_scopes: must include openid")
        _check_range("oidc_refresh_interval_s", self.oidc_refresh_interval_s, 2, 86_400)

    def _check_read_log(self) -> None:
        for each in self.read_log_tables:
            if not _TABLE_PATTERN.fullmatch(each):
                raise ConfigInvalid(
                    f"read_log_tables: {each!r} is not ledger/table, such as clinic/patients or clinic/*"
                )
        if self.read_log_tables and self.read_log_file is None:
            raise ConfigInvalid("read_log_file: missing; read_log_tables needs a file to write to")
        if self.read_log_file is not None and not self.read_log_tables:
            raise ConfigInvalid("read_log_tables: missing; name the tables for read_log_file, or */* for all")

    def _alone(self) -> Peer:
        return Peer(
            id=self.node_id,
            zone=self.zone or ZONE_DEFAULT,
            raft_host=self.raft_host,
            raft_port=self.raft_port,
            http_url=self.own_http_url,
        )

    def _check_peers(self) -> None:
        if len(self.peers) > limits.VOTERS_MAX:
            raise ConfigInvalid(f"peers: at most {limits.VOTERS_MAX}, got {len(self.peers)}")
        identifiers = [peer.id for peer in self.peers]
        if len(set(identifiers)) != len(identifiers):
            raise ConfigInvalid("peers: two of them have the same id")
        if self.join and not self.peers:
            raise ConfigInvalid("join: needs peers, at least one other node that is a member already")
        if self.node_id not in identifiers and not self.join:
            raise ConfigInvalid(
                f"peers: this node, {self.node_id!r}, is not among {', '.join(identifiers)}; "
                "to be added to a cluster that exists, it needs join = true"
            )
        for peer in self.peers:
            check_identifier("peers", peer.id)
            check_identifier("peers", peer.zone)
            _check_port("peers", peer.raft_port)
            check_http_url("peers", peer.http_url)

    @property
    def erasures_accepted_until_us(self) -> int:
        """The time up to which committed erasures are applied even if this node's clock is behind.

        In microseconds since the epoch; 0 if `accept_erasures_until` is not set.
        """
        return parse_time(self.accept_erasures_until) if self.accept_erasures_until else 0

    @property
    def blocks_accepted_from_us(self) -> int | None:
        """`accept_blocks_from` in microseconds since the epoch."""
        return parse_time(self.accept_blocks_from) if self.accept_blocks_from else None

    @property
    def own_http_url(self) -> str:
        """Where this node listens, for programs on its own host."""
        scheme = "http" if self.http_certificate_file is None else "https"
        return f"{scheme}://{address(self.http_host, self.http_port)}"

    @property
    def is_local(self) -> bool:
        """Whether the node serves a local ledger, and so has neither TCP ports nor peers."""
        return False

    @property
    def other_peers(self) -> tuple[Peer, ...]:
        return tuple(peer for peer in self.peers if peer.id != self.node_id)

    @property
    def is_restored(self) -> bool:
        """Whether the node can only start with data from `steled recover`: it has no cluster to join."""
        return self.join and not self.other_peers

    def _check_listening(self) -> None:
        self._check_http_tls()
        if not self.insecure and not is_loopback(self.http_host):
            missing = [] if self.http_certificate_file else ["http_certificate_file"]
            missing += [] if self.access_control else ["access_control"]
            if missing:
                raise ConfigInvalid(
                    f"{missing[0]}: missing, and other machines reach {self.http_host!r} (http_host). Set "
                    f"{' and '.join(missing)}, as steled init does; or insecure = true on a network that you "
                    "trust wholly"
                )
        for field, path in self._raft_files():
            if path is None and self.replicates_in_plain:
                self._check_plain_replication(field)
            elif path is None:
                raise ConfigInvalid(f"{field}: missing; TLS needs all three raft_…_file settings")

    def _check_http_tls(self) -> None:
        if (self.http_certificate_file is None) != (self.http_key_file is None):
            missing = "http_key_file" if self.http_key_file is None else "http_certificate_file"
            raise ConfigInvalid(f"{missing}: missing; a certificate and its key belong together")
        if self.http_certificate_file is None:
            for field in ("http_ca_file", "http_client_ca_file"):
                if getattr(self, field) is not None:
                    raise ConfigInvalid(
                        f"{field}: needs http_certificate_file, without which there is no TLS"
                    )
        elif any(each.id == self.node_id and each.http_url.startswith("http:") for each in self.peers):
            raise ConfigInvalid(
                "peers: the URL of this node must begin with https, as it has http_certificate_file"
            )
        if self.http_client_ca_file is not None and not self.access_control:
            raise ConfigInvalid("http_client_ca_file: needs access_control, which gives clients their roles")

    def _raft_files(self) -> list[tuple[str, Path | None]]:
        return [
            ("raft_ca_file", self.raft_ca_file),
            ("raft_certificate_file", self.raft_certificate_file),
            ("raft_key_file", self.raft_key_file),
        ]

    def _check_plain_replication(self, field: str) -> None:
        """Allow plain TCP on loopback only: the Raft port has no other authentication."""
        if not self.insecure:
            raise ConfigInvalid(
                f"{field}: missing; nodes replicate over mutual TLS (see steled certificates), "
                "or with --insecure over plain TCP on loopback"
            )
        for setting, host in [
            ("raft_host", self.raft_host),
            *(("peers", each.raft_host) for each in self.peers),
        ]:
            if not is_loopback(host):
                raise ConfigInvalid(
                    f"{setting}: {host!r} is not on loopback, and without raft_ca_file, "
                    "raft_certificate_file and raft_key_file replication is plain TCP, "
                    "which --insecure allows on loopback only"
                )

    @property
    def log_key_path(self) -> Path:
        """The file with the log's keys, or the one that names keys in hardware."""
        return self.data_dir / "log-key.pem" if is_key_uri(self.log_key_file) else self.log_key_file

    @property
    def cosigner_key_path(self) -> Path:
        """The file with this node's replica key, or with the URI of that key in an HSM."""
        named = None if is_key_uri(self.cosigner_key_file) else self.cosigner_key_file
        return named or self.data_dir / "cosigner-key.pem"

    @property
    def replicates_in_plain(self) -> bool:
        return all(path is None for _, path in self._raft_files())


def check_identifier(field: str, value: str) -> None:
    """Raise ConfigInvalid unless `value` is a valid name for a node, zone or cluster."""
    if not _IDENTIFIER.fullmatch(value):
        raise ConfigInvalid(
            f"{field}: {value!r} must be 1 to 63 letters, digits, '_', '.' or '-', a letter or digit first"
        )


def check_data_path(field: str, path: Path) -> None:
    """Raise ConfigInvalid unless the path is UTF-8, as RocksDB and settings files require."""
    try:
        str(path).encode()
    except UnicodeEncodeError:
        raise ConfigInvalid(f"{field}: {str(path)!r} is not UTF-8; use a path that is") from None


def check_seal_interval(value_s: float) -> None:
    """Raise ConfigInvalid unless the interval is 0 (off), or from 0.01 to 3,600 seconds."""
    if value_s != 0:
        _check_range("seal_interval_s", value_s, 0.01, 3_600)


def address(host: str, port: int) -> str:
    """`host:port`, an IPv6 address in brackets (RFC 3986, section 3.2.2)."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def parse_address(field: str, text: str) -> tuple[str, int]:
    """Host and port of `host:port`, the host without brackets. Raises AddressInvalid."""
    found = _ADDRESS.fullmatch(text)
    if found is None or len(found["host"]) > ADDRESS_LENGTH_MAX:
        raise AddressInvalid(field, f"{text!r} is not host:port")
    return found["host"].strip("[]"), int(found["port"])


def check_http_url(field: str, text: str) -> None:
    """Raise AddressInvalid unless `text` is an HTTP URL without a path."""
    found = _HTTP_URL.fullmatch(text)
    if found is None or len(text) > ADDRESS_LENGTH_MAX or not 1 <= int(found["port"] or 80) <= 65_535:
        raise AddressInvalid(field, f"{text!r} is not an http URL without a path")


def _web_origin(text: str) -> str:
    """An origin as browsers send it: in lower case, without the default port. Raises ConfigInvalid."""
    origin = text.lower().removesuffix("/")
    if "*" in origin:
        raise ConfigInvalid(f"cors_origins: {text!r} has a wildcard; name each site, as https://example.com")
    check_http_url("cors_origins", origin)
    return origin.removesuffix(":443" if origin.startswith("https:") else ":80")


def _check_time(name: str, text: str) -> None:
    try:
        if text:
            parse_time(text)
    except InvalidTime as error:
        raise ConfigInvalid(f"{name}: {error}") from None


def _check_port(field: str, value: int) -> None:
    _check_range(field, value, 1, 65_535)


def _check_range(field: str, value: float, least: float, most: float) -> None:
    if not least <= value <= most:
        raise ConfigInvalid(f"{field}: must be {least} to {most}, got {value}")
