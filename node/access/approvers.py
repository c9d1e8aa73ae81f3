"""Checks the signer keys of approval rules and holds, also against `approvers_file`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey

from node.config import ConfigInvalid
from node.ledger.committer import CommitError
from stele.format.errors import InvalidSignedWrite
from stele.format.signed_write import ED25519, SignerKey
from storage.commands import Command, PlaceHold, RequestApproval, SetApprovals
from storage.errors import LedgerUnknown, TableUnknown
from storage.store import Store


class ApproversRefused(CommitError):
    """The signer keys of an approval rule or a hold are invalid or unsafe. Nothing was written.

    For example, one person would count as two signers, or could block every approval.
    """


class Approvers:
    """Refuses approval rules and holds in which one person counts as several, or could block the others.

    Replicas count keys, not names, so such rules are refused before they are written. `approvers_file` lists
    the permitted keys, and the API cannot change it. It is read for each change, so new keys need no restart.
    """

    def __init__(self, path: Path | None, store: Store) -> None:
        """Check the file of permitted signer keys; without a `path`, any key is permitted.

        Raises ConfigInvalid for an invalid file.
        """
        self._path = path
        self._store = store
        if path is not None:
            _read(path)

    def alarms(self) -> list[str]:
        """An alarm while `approvers_file`, the list of permitted signer keys, is unreadable or invalid."""
        try:
            if self._path is not None:
                _read(self._path)
        except ConfigInvalid as error:
            return [
                f"{error}; correct the file: until then, this node does not restart, and as leader refuses "
                "new approval rules and holds with keys"
            ]
        return []

    def admit(self, command: Command) -> None:
        """Check the keys of a new approval rule or hold.

        Raises ApproversRefused for a weak key, or two keys of one person. With an approvers file, it also
        refuses keys that the file does not list, and a quorum that leaves no spare key.
        """
        wanted = command.wanted if isinstance(command, RequestApproval) else command
        if isinstance(wanted, SetApprovals):
            present = self._present(wanted)
            for rule in wanted.rules:
                if rule not in present:
                    self._check(f"the rule for {rule.operation!r}", rule.approvers, rule.required)
        elif isinstance(wanted, PlaceHold) and wanted.release_keys:
            self._check("the hold", wanted.release_keys, wanted.release_quorum)

    def _present(self, wanted: SetApprovals) -> Sequence[object]:
        try:
            found = self._store.table_rules(wanted.ledger, wanted.table).approvals
        except (LedgerUnknown, TableUnknown):  # `apply` refuses the command.
            return wanted.rules
        return () if found is None else found.rules

    def _check(self, what: str, keys: Sequence[str], required: int) -> None:
        try:
            parsed = [SignerKey.parse(each) for each in dict.fromkeys(keys)]
        except InvalidSignedWrite as error:
            raise ApproversRefused(str(error)) from error
        for each in parsed:
            if each.type == ED25519 and _has_small_order(each.public_key):
                raise ApproversRefused(f"anybody can sign for the key of {each.name}: create another one")
        people = Counter(each.name for each in parsed)
        for name, count in people.items():
            if count > 1 and required > 1:
                raise ApproversRefused(
                    f"{what} requires {required} people, and names two keys of {name}, who would count "
                    "twice: name one key of each person"
                )
        if self._path is not None:
            self._check_known(what, keys, required, len(people), self._path)

    def _check_known(self, what: str, keys: Sequence[str], required: int, people: int, path: Path) -> None:
        try:
            known = _read(path)
            others = [each for each in map(SignerKey.parse, keys) if each not in known]
        except (ConfigInvalid, InvalidSignedWrite) as error:
            raise ApproversRefused(str(error)) from error
        if others:
            named = next((each.name for each in known if each.identity == others[0].identity), None)
            raise ApproversRefused(
                f"{what} names a key that is not in the cluster's approvers_file: {others[0]}. "
                + (
                    "Let an operator add it on all nodes"
                    if named is None
                    else f"There it is the key of {named}"
                )
            )
        if required >= people:
            raise ApproversRefused(
                f"{what} requires {required} signatures of {people} people, so that one of them could "
                "block it: name at least one more"
            )


def _has_small_order(public_key: bytes) -> bool:
    """Whether an Ed25519 key is a point of small order, which X25519 refuses.

    RFC 7748, section 4.1, has the map between the curves.
    """
    prime = (1 << 255) - 19
    y = int.from_bytes(public_key, "little") % (1 << 255)
    u = (1 + y) * pow(1 - y, prime - 2, prime) % prime
    try:
        X25519PrivateKey.generate().exchange(X25519PublicKey.from_public_bytes(u.to_bytes(32, "little")))
    except ValueError:
        return True
    return False


def _read(path: Path) -> frozenset[SignerKey]:
    """The keys in a file, a verifier key a line. Raises ConfigInvalid."""
    try:
        lines = path.read_text("utf-8").splitlines()
        return frozenset([SignerKey.parse(line.strip()) for line in lines if line.strip() and line[0] != "#"])
    except OSError as error:
        raise ConfigInvalid(f"approvers_file: {path}: {error.strerror or error}") from error
    except (InvalidSignedWrite, UnicodeDecodeError) as error:
        raise ConfigInvalid(f"approvers_file: {path}: {error}") from error
