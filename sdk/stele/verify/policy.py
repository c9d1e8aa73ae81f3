"""Trust policies: a log's key and a quorum of cosigners.

Format: https://c2sp.org/tlog-policy.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Final

from stele.verify.errors import InvalidPolicy, InvalidVerifierKey, Mismatch, OtherKeys
from stele.verify.limits import POLICY_ENTRIES_MAX, POLICY_SIZE_BYTES_MAX
from stele.verify.note import COSIGNATURE_TYPES, ED25519, VerifierKey
from stele.verify.origin import Origin

NO_QUORUM: Final = "none"

_FORMER: Final = "#stele-former-keys"
"""Starts a line of former keys, which is a comment to other readers of the format."""

_forbidden = re.compile("[\x00-\x08\x0b-\x1f\x7f]").search
_threshold_matches = re.compile("[1-9][0-9]{0,3}").fullmatch
_time_matches = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ", re.ASCII).fullmatch


@dataclass(frozen=True, slots=True)
class Witness:
    """A cosigner: its key, and the URL that accepts checkpoints, if stated."""

    key: VerifierKey
    url: str | None = None


@dataclass(frozen=True, slots=True)
class Group:
    """A group counts as a cosigner if at least `required` of its members cosigned."""

    required: int
    members: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class FormerKeys:
    """An earlier set of a cluster's log and replica keys, all of which were valid until `replaced_at`."""

    replaced_at: str
    log: VerifierKey
    replicas: tuple[VerifierKey, ...]

    def __post_init__(self) -> None:
        if _time_matches(self.replaced_at) is None:
            raise InvalidPolicy(f"{self.replaced_at[:32]!r} is not a time like 2026-01-31T12:00:00Z")
        try:
            datetime.fromisoformat(self.replaced_at)
        except ValueError as error:
            raise InvalidPolicy(f"{self.replaced_at}: {error}") from None
        if self.log.algorithm != ED25519 or len({key.name for key in self.replicas}) < len(self.replicas):
            raise InvalidPolicy("former keys are the log's key, then one key for each replica")

    def __str__(self) -> str:
        return " ".join([_FORMER, self.replaced_at, *map(str, [self.log, *self.replicas])])


@dataclass(frozen=True, slots=True)
class TrustPolicy:
    """Accepts a checkpoint if one of `logs` signed it and `quorum` cosigned it.

    `logs` are keys whose names are the logs' origins. `witnesses` and `groups` are keyed by their names in
    the policy; `quorum` is one of these names, or "none". `log_urls` has the URLs of logs, by key, where
    stated. Create one with `parse`, or with `k_of_n` for the simple case.

    `former` keys count only in stele.verify.former_keys. A policy that is derived from this one has none.
    """

    logs: tuple[VerifierKey, ...]
    witnesses: Mapping[str, Witness] = field(default_factory=dict)
    groups: Mapping[str, Group] = field(default_factory=dict)
    quorum: str = NO_QUORUM
    log_urls: Mapping[VerifierKey, str] = field(default_factory=dict)
    former: tuple[FormerKeys, ...] = ()

    def __post_init__(self) -> None:
        _check_keys(self.logs, "log")
        _check_keys([witness.key for witness in self.witnesses.values()], "witness")
        if any(key.algorithm != ED25519 for key in self.logs):
            raise InvalidVerifierKey("type of a log's key", expected="01")
        if any(witness.key.algorithm not in COSIGNATURE_TYPES for witness in self.witnesses.values()):
            raise InvalidVerifierKey("type of a witness's key", expected="04 or 06")
        _check_groups(self)

    @classmethod
    def k_of_n(
        cls, log: VerifierKey, cosigners: Iterable[VerifierKey] = (), required: int = 0
    ) -> TrustPolicy:
        """A policy with the log's key and `required` of these cosigners.

        Raises InvalidPolicy, InvalidVerifierKey.
        """
        witnesses = {f"cosigner{index}": Witness(key) for index, key in enumerate(cosigners)}
        if required == 0:
            return cls((log,), witnesses)
        return cls((log,), witnesses, {"cosigners": Group(required, tuple(witnesses))}, "cosigners")

    @classmethod
    def parse(cls, text: str | bytes) -> TrustPolicy:
        """Parse a policy file. Raises InvalidPolicy with the number of the invalid line."""
        return _Reader(_checked_text(text)).policy()

    def __str__(self) -> str:
        """The text of the policy file."""
        lines = [" ".join(filter(None, ["log", str(key), self.log_urls.get(key)])) for key in self.logs]
        for name, witness in self.witnesses.items():
            lines.append(" ".join(filter(None, ["witness", name, str(witness.key), witness.url])))
        for name, group in self.groups.items():
            lines.append(f"group {name} {group.required} {' '.join(group.members)}")
        return "\n".join([*lines, f"quorum {self.quorum}", *map(str, self.former), ""])

    @property
    def keys(self) -> list[VerifierKey]:
        """All keys whose signatures may count."""
        return [*self.logs, *(witness.key for witness in self.witnesses.values())]

    def log_keys(self, origin: str) -> tuple[VerifierKey, ...]:
        """The keys that may sign for a log. Empty if no log of the policy covers it.

        A cluster signs the journals of all its ledgers with one key, under names "<cluster>/<ledger>", and a
        policy lists a key only once. The log line of one ledger therefore covers the cluster's others.
        """
        exact = tuple([key for key in self.logs if key.name == origin])
        cluster, _, ledger = origin.rpartition("/")
        if exact or not cluster or not ledger:
            return exact
        of_cluster = [key for key in self.logs if key.name.rpartition("/")[0] == cluster]
        return tuple([VerifierKey(origin, key.algorithm, key.public_key) for key in of_cluster])

    def for_origin(self, origin: str) -> TrustPolicy:
        """The policy for one log.

        Raises Unsigned if no log of the policy covers it, and Mismatch if the policy is for another ledger
        of the same name: a server could otherwise delete a ledger, and create it again with other contents.
        """
        keys = self.log_keys(origin)
        if not keys:
            names = ", ".join(key.name for key in self.logs)
            raise OtherKeys("log of the policy", expected=names, found=origin)
        named = [key.name for key in self.logs if Origin.parse(key.name).has_name_of(Origin.parse(origin))]
        if named and keys[0] not in self.logs:
            raise Mismatch("ledger; one was deleted, and one created again", expected=named[0], found=origin)
        return TrustPolicy(keys, self.witnesses, self.groups, self.quorum)

    def for_log(self, log: VerifierKey) -> TrustPolicy:
        """A policy with the same cosigners and quorum, and `log` as its only log key."""
        return TrustPolicy((log,), self.witnesses, self.groups, self.quorum)

    def of_replicas(self, origin: str) -> TrustPolicy:
        """The policy without outside witnesses. Each k-of-n threshold is capped at the remaining members.

        A replica has no URL, and its key is named "<cluster>/<node>".
        """
        cluster = Origin.parse(origin).cluster
        witnesses = {
            name: each
            for name, each in self.witnesses.items()
            if each.url is None and each.key.name.rpartition("/")[0] == cluster
        }
        groups: dict[str, Group] = {}
        for name, group in self.groups.items():
            if left := tuple([each for each in group.members if each in witnesses or each in groups]):
                groups[name] = Group(min(group.required, len(left)), left)
        quorum = self.quorum if self.quorum in witnesses or self.quorum in groups else NO_QUORUM
        return TrustPolicy(self.logs, witnesses, groups, quorum)

    def with_keys(self, former: FormerKeys) -> TrustPolicy | None:
        """Copy the policy, substituting a cluster's earlier keys; None if they cannot meet its quorum.

        A rule "k of all replicas" applies to the replicas in `former`. Each extra replica raises k by one (2
        of 3 becomes 4 of 5); k never falls. Without such a rule, each replica just gets its own earlier key.
        """
        cluster = Origin.parse(former.log.name).cluster
        logs = [key for key in self.logs if Origin.parse(key.name).cluster == cluster]
        if not logs:
            return None
        replicas = self.of_replicas(former.log.name).witnesses
        algorithm = self.replica_algorithm(former.log.name)
        keys = {key.name: Witness(key) for key in former.replicas if key.algorithm == algorithm}
        witnesses = {name: each for name, each in self.witnesses.items() if name not in replicas}
        groups = dict(self.groups)
        whole = next((name for name, group in groups.items() if set(group.members) == replicas.keys()), None)
        if whole is not None and self.quorum not in replicas:
            # A name with a space differs from all names in the file.
            members = {f"former {name}": each for name, each in keys.items()}
            required = groups[whole].required + max(0, len(members) - len(replicas))
            groups[whole] = Group(required, tuple(members))
        else:
            members = {name: keys[each.key.name] for name, each in replicas.items() if each.key.name in keys}
        log = replace(logs[0], public_key=former.log.public_key)
        try:
            return TrustPolicy((log,), witnesses | members, groups, self.quorum)
        except (InvalidPolicy, InvalidVerifierKey):  # Too few keys, or one that would count twice.
            return None

    def replica_algorithm(self, origin: str) -> int:
        """The strongest algorithm of the policy's replica keys. Rotated-out keys must match it to count."""
        return max((each.key.algorithm for each in self.of_replicas(origin).witnesses.values()), default=0)

    def check_quorum(self, signers: Iterable[VerifierKey]) -> None:
        """Raise Unsigned unless these keys satisfy the quorum.

        Their signatures must be verified.
        """
        signed = set(signers)
        found = sorted(name for name, witness in self.witnesses.items() if witness.key in signed)
        if not self._is_met_by(found):
            raise OtherKeys("cosignatures of the checkpoint", expected=self.demand(), found=", ".join(found))

    def trusts_one_of_many(self) -> bool:
        """Whether the policy relies on a single party where there may be several.

        True if the log key, which every node has, suffices, or if one of several cosigners does.
        """
        by_cosigner: dict[str, list[str]] = {}
        for name, witness in self.witnesses.items():
            by_cosigner.setdefault(witness.key.name, []).append(name)
        if len(by_cosigner) <= 1:
            return self.quorum == NO_QUORUM
        return any(map(self._is_met_by, by_cosigner.values()))

    def _is_met_by(self, witnesses: Iterable[str]) -> bool:
        met = set(witnesses)
        # Groups name only earlier lines, so one pass in order evaluates all of them.
        for name, group in self.groups.items():
            if sum(member in met for member in group.members) >= group.required:
                met.add(name)
        return self.quorum == NO_QUORUM or self.quorum in met

    def cosigners(self, *, without_outside: bool = False) -> str:
        """Encode the required cosignatures as key ids, so that a server can wait for them; "" if none.

        "2(0d3f9a11,77aa03c2,c01b55d9)" means two of three keys. Groups may be nested. `without_outside`
        leaves out the witnesses that have a URL, and lowers the thresholds as if they had signed.
        """
        texts = {
            name: "" if without_outside and witness.url is not None else witness.key.key_id.hex()
            for name, witness in self.witnesses.items()
        }
        for name, group in self.groups.items():
            left = [texts[member] for member in group.members if texts[member]]
            required = group.required - (len(group.members) - len(left))
            texts[name] = f"{required}({','.join(left)})" if required > 0 else ""
        return texts.get(self.quorum, "")

    def least_signers(self) -> int:
        """The fewest cosigners that can meet the quorum."""
        return len(self.nearest_signers())

    def nearest_signers(self) -> tuple[Witness, ...]:
        """As few cosigners as can meet the quorum; replicas are preferred to outside witnesses."""

        def cost(names: tuple[str, ...]) -> tuple[int, int]:
            return len(names), sum(self.witnesses[name].url is not None for name in names)

        nearest: dict[str, tuple[str, ...]] = {NO_QUORUM: (), **{name: (name,) for name in self.witnesses}}
        for name, group in self.groups.items():
            members = sorted((nearest[member] for member in group.members), key=cost)
            nearest[name] = tuple(dict.fromkeys(each for one in members[: group.required] for each in one))
        return tuple(self.witnesses[name] for name in nearest[self.quorum])

    def demand(self) -> str:
        """The quorum in words."""
        group = self.groups.get(self.quorum)
        if group is None:
            return self.quorum
        return f"{group.required} of {', '.join(group.members)}"


class _Reader:
    """Parses a policy line by line. Names must be defined on an earlier line."""

    def __init__(self, text: str) -> None:
        self._lines = text.split("\n")[:-1]
        self._logs: list[VerifierKey] = []
        self._log_urls: dict[VerifierKey, str] = {}
        self._witnesses: dict[str, Witness] = {}
        self._groups: dict[str, Group] = {}
        self._quorum: str | None = None
        self._former: list[FormerKeys] = []

    def policy(self) -> TrustPolicy:
        entries = 0
        for number, line in enumerate(self._lines, start=1):
            words = [word for word in re.split("[ \t]+", line) if word]
            if not words or (words[0].startswith("#") and words[0] != _FORMER):
                continue
            entries += words[0] != _FORMER
            if entries > POLICY_ENTRIES_MAX:
                raise InvalidPolicy("lines of a policy", expected=f"<= {POLICY_ENTRIES_MAX}", found=entries)
            try:
                self._read(words)
            except (InvalidPolicy, InvalidVerifierKey) as error:
                raise InvalidPolicy(f"policy, line {number}: {error}") from None
        if self._quorum is None:
            raise InvalidPolicy("a policy has exactly one quorum line", found="none")
        logs, former = tuple(self._logs), tuple(self._former)
        try:
            return TrustPolicy(logs, self._witnesses, self._groups, self._quorum, self._log_urls, former)
        except InvalidVerifierKey as error:
            raise InvalidPolicy(f"policy: {error}") from None

    def _read(self, words: list[str]) -> None:
        match words:
            case ["log", key, *url] if len(url) <= 1:
                log = VerifierKey.parse(key)
                self._logs.append(log)
                if url:
                    self._log_urls[log] = url[0]
            case ["witness", name, key, *url] if len(url) <= 1:
                self._check_new(name)
                self._witnesses[name] = Witness(VerifierKey.parse(key), url[0] if url else None)
            case ["group", name, required, *members]:
                self._check_new(name)
                self._groups[name] = Group(_threshold(required, len(members)), tuple(members))
                _check_members(members, self._witnesses.keys() | self._groups.keys() - {name})
            case ["quorum", name]:
                if self._quorum is not None:
                    raise InvalidPolicy("a policy has exactly one quorum line", found="two")
                if name != NO_QUORUM:
                    _check_members([name], self._witnesses.keys() | self._groups.keys())
                self._quorum = name
            case [first, time, key, *keys] if first == _FORMER:
                replicas = tuple(map(VerifierKey.parse, keys))
                self._former.append(FormerKeys(time, VerifierKey.parse(key), replicas))
            case _:
                raise InvalidPolicy(f"{' '.join(words)[:96]!r} is not a log, witness, group or quorum line")

    def _check_new(self, name: str) -> None:
        if name == NO_QUORUM or name in self._witnesses or name in self._groups:
            raise InvalidPolicy(f"the name {name[:64]!r} is taken")


def _checked_text(text: str | bytes) -> str:
    try:
        encoded = text.encode("utf-8", "surrogateescape") if isinstance(text, str) else text
    except UnicodeEncodeError as error:
        raise InvalidPolicy(f"a policy is UTF-8: {error.reason}") from None
    if len(encoded) > POLICY_SIZE_BYTES_MAX:
        raise InvalidPolicy("bytes of a policy", expected=f"<= {POLICY_SIZE_BYTES_MAX}", found=len(encoded))
    # Bytes beyond ASCII are opaque to the format, so those that are not UTF-8 are preserved.
    decoded = encoded.decode("utf-8", "surrogateescape")
    bad = _forbidden(decoded)
    if bad is not None:
        raise InvalidPolicy(f"a policy holds U+{ord(bad.group()):04X} at character {bad.start()}")
    if not decoded.endswith("\n"):
        raise InvalidPolicy("each line of a policy ends in a newline; the file may be cut off")
    return decoded


def _threshold(text: str, members: int) -> int:
    if text in ("all", "any"):
        return members if text == "all" else 1
    if _threshold_matches(text) is None:
        raise InvalidPolicy("threshold of a group", expected="all, any or a number", found=text[:32])
    return int(text)


def _check_members(members: Iterable[str], known: Iterable[str]) -> None:
    unknown = [name for name in members if name not in set(known)]
    if unknown:
        raise InvalidPolicy(f"{unknown[0][:64]!r} is not defined above")


def _check_groups(policy: TrustPolicy) -> None:
    """Check thresholds, that members exist, and that each belongs to only one group."""
    known = set(policy.witnesses)
    used: set[str] = set()
    for name, group in policy.groups.items():
        if not 1 <= group.required <= len(group.members):
            raise InvalidPolicy(
                f"threshold of group {name}", expected=f"1 to {len(group.members)}", found=group.required
            )
        for member in group.members:
            if member in used:
                raise InvalidPolicy(f"{member[:64]!r} is a member twice")
            used.add(member)
        _check_members(group.members, known)
        known.add(name)
    if policy.quorum != NO_QUORUM:
        _check_members([policy.quorum], known)


def _check_keys(keys: Iterable[VerifierKey], what: str) -> None:
    """Refuse a public key under two names, which would count twice."""
    seen: set[bytes] = set()
    for key in keys:
        if key.public_key in seen:
            raise InvalidVerifierKey(f"two {what} lines share one public key")
        seen.add(key.public_key)
