"""The keys of a cluster, replayed from the signed statements in its journal.

A statement (format: `stele.format.key_statement`) is valid only under these rules:

- the first one sets the log's key and is signed by it; every later one is signed by the log's present key;
- a new key of the log or of a replica signs the statement that sets it;
- a replica's present key signs the statement that replaces it. If it is lost, the log's key alone retires it,
  and everybody can see that it did;
- a former key can never be set again, so old statements cannot be replayed;
- no two keys have the same name and key id, by which signatures name their key;
- if the log's key is lost, a recovery resets it, and only the new key signs that. A reader who trusts an
  earlier key must not follow (`KeyHistory.linked_logs`).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, Literal, NamedTuple

import msgspec

from stele.format.names import is_id_of
from stele.verify.errors import Incomplete, InvalidKeyStatement, VerificationError
from stele.verify.note import COSIGNATURE_V1, ED25519, ML_DSA_44, VerifierKey, open_note, split_note

KEYS_TABLE: Final = "keys"

_HEADER: Final = "stele-keys/v1"
_ROUTINE: Final = "stele-keys/routine"
_KEYS_PER_STATEMENT_MAX: Final = 2


@dataclass(frozen=True, slots=True)
class KeyStatement:
    """A parsed announcement that sets or retires signing keys, before its signatures are checked.

    `node_id` names the replica that owns the keys, or is None for the cluster's checkpoint signing key.
    """

    action: Literal["set", "reset", "retire"]
    node_id: str | None
    keys: tuple[VerifierKey, ...]

    @classmethod
    def parse(cls, text: str) -> KeyStatement:
        """Parse the text of a statement. Raises InvalidKeyStatement."""
        lines = text.split("\n")
        if len(lines) < 4 or lines[0] != _HEADER or lines[-1] != "":
            raise InvalidKeyStatement("a statement is a header, a line that says what, and keys")
        if len(lines) - 3 > _KEYS_PER_STATEMENT_MAX:
            raise InvalidKeyStatement("keys of a statement", expected=_KEYS_PER_STATEMENT_MAX)
        try:
            keys = tuple(VerifierKey.parse(line) for line in lines[2:-1])
        except VerificationError as error:
            raise InvalidKeyStatement(str(error)) from None
        match lines[1].split(" "):
            case ["set", "log"]:
                return cls("set", None, keys)
            case ["reset", "log"]:
                return cls("reset", None, keys)
            case ["set", "replica", node_id] if node_id:
                return cls("set", node_id, keys)
            case ["retire", "replica", node_id] if node_id:
                return cls("retire", node_id, keys)
        raise InvalidKeyStatement(f"{lines[1][:96]!r} is not a known kind of statement")


class RecordedStatement(NamedTuple):
    """A verified change of a cluster's signing keys, with its signed note and its block in `$system`."""

    seq: int
    note: str
    statement: KeyStatement

    @property
    def is_marked_routine(self) -> bool:
        """Whether the key change is marked as routine: the old keys were neither lost nor stolen."""
        return any(line.startswith(f"\u2014 {_ROUTINE} ") for line in split_note(self.note)[1])


class _Document(msgspec.Struct, frozen=True):
    statement: str


def note_in(document: bytes) -> str:
    """The signed statement in a document of the table of keys. Raises InvalidKeyStatement."""
    try:
        return msgspec.json.decode(document, type=_Document).statement
    except (ValueError, RecursionError) as error:
        raise InvalidKeyStatement(f"the document has no statement: {error}") from None


class KeyHistory:
    """A cluster's current and former signing keys, replayed from its signed key changes (statements).

    `log` is the current checkpoint signing key, named after the ledger that holds the statements. `replicas`
    has each replica's current keys by node id, the Ed25519 key first. `former` has the keys that they
    replaced: a replica may still sign with these until it replaces its keys again. `former_logs` and
    `retired` are the keys that are no longer valid. `successors` maps a replica's old Ed25519 key to the
    replacement that it signed. `recorded` has the valid statements that `replay` has found.
    """

    def __init__(self, anchor: VerifierKey | None = None) -> None:
        """Start an empty history. The log's first signing key must be `anchor`; None accepts any.

        With an anchor, the log's key cannot be reset.
        """
        self._anchor = anchor
        self.log: VerifierKey | None = None
        self.former_logs: list[VerifierKey] = []
        self.replicas: dict[str, tuple[VerifierKey, ...]] = {}
        self.former: dict[str, tuple[VerifierKey, ...]] = {}
        self.retired: list[tuple[str, VerifierKey]] = []
        self.successors: dict[VerifierKey, VerifierKey] = {}
        self.recorded: list[RecordedStatement] = []
        self._ever: set[bytes] = set()
        self._ids: set[tuple[str, bytes]] = set()
        self._linked_from = 0

    @property
    def linked_logs(self) -> tuple[VerifierKey, ...]:
        """The log's keys since its last reset, oldest first. Each has signed its successor."""
        present = () if self.log is None else (self.log,)
        return (*self.former_logs[self._linked_from :], *present)

    def replay(self, seq: int, table_id: str, op: str, document: bytes | None) -> KeyStatement | None:
        """Apply a revision of block `seq` of the ledger of keys; None unless it is a put into the key table.

        Nodes, clients and reports all read that ledger with this method: replicas must vet exactly the keys
        that clients will adopt. Raises Incomplete if the put lacks its `document`, after which the keys are
        unknown. Raises another VerificationError for an invalid statement, which has no effect.
        """
        if op != "put" or not is_id_of(table_id, KEYS_TABLE):
            return None
        if document is None:
            # Everybody may read these. Without one, a retired key would seem valid.
            raise Incomplete(f"block {seq}: a statement about keys is withheld")
        note = note_in(document)
        statement = self.apply(note)
        self.recorded.append(RecordedStatement(seq, note, statement))
        return statement

    def check(self, note: str) -> KeyStatement:
        """Parse a signed key change, and check it against the current keys. Raises VerificationError."""
        statement = KeyStatement.parse(split_note(note)[0])
        if statement.node_id is None:
            signers = self._check_log(statement)
        elif statement.action == "set":
            signers = self._check_replica(statement.node_id, statement)
        else:
            signers = self._check_retirement(statement.node_id, statement)
        signed = set(open_note(note, signers).signatures_by)
        missing = [key.name for key in signers if key not in signed]
        if missing:
            raise InvalidKeyStatement("a signature is missing", expected=", ".join(missing))
        return statement

    def apply(self, note: str) -> KeyStatement:
        """Verify a signed key statement, and update the keys. Raises VerificationError."""
        statement = self.check(note)
        if statement.node_id is None:
            if self.log is not None:
                self.former_logs.append(self.log)
            self.log = statement.keys[0]
            if statement.action == "reset":
                self._linked_from = len(self.former_logs)
        else:
            self._replace(statement.node_id, statement.keys if statement.action == "set" else ())
        self._ever.update(key.public_key for key in statement.keys)
        self._ids.update((key.name, key.key_id) for key in statement.keys)
        return statement

    def _replace(self, node_id: str, keys: tuple[VerifierKey, ...]) -> None:
        """Replace a replica's keys. Empty `keys` retires the replica, which invalidates all its keys."""
        ended = self.former.pop(node_id, ())
        present = self.replicas.pop(node_id, ())
        replaced = tuple(key for key in present if key not in keys)
        if keys:
            if present and present[0] != keys[0]:
                self.successors[present[0]] = keys[0]
            self.replicas[node_id] = keys
            if replaced:
                self.former[node_id] = replaced
        else:
            ended += replaced
        self.retired += [(node_id, key) for key in ended]

    def _check_log(self, statement: KeyStatement) -> list[VerifierKey]:
        """Validate a change of the log's signing key, and return the keys that must have signed it."""
        if [key.algorithm for key in statement.keys] != [ED25519]:
            raise InvalidKeyStatement("the log's key", expected="one of type 01")
        key = statement.keys[0]
        is_reset = statement.action == "reset"
        if is_reset and (self.log is None or self._anchor is not None):
            raise InvalidKeyStatement("the log's key cannot be reset here")
        if self.log is None:
            if self._anchor is not None and key != self._anchor:
                raise InvalidKeyStatement("the log's first key", expected=self._anchor, found=key)
            return [key]
        if key.name != self.log.name:
            raise InvalidKeyStatement("name of the log's key", expected=self.log.name, found=key.name)
        self._check_new(statement.keys)
        return [key] if is_reset else [self.log, key]

    def _check_replica(self, node_id: str, statement: KeyStatement) -> list[VerifierKey]:
        if [key.algorithm for key in statement.keys] not in ([COSIGNATURE_V1], [COSIGNATURE_V1, ML_DSA_44]):
            raise InvalidKeyStatement(
                "a replica's keys", expected="one of type 04, then at most one of type 06"
            )
        log = self._present_log()
        for key in statement.keys:
            name = f"{log.name.rpartition('/')[0]}/{node_id}"
            if key.name != name:
                raise InvalidKeyStatement("name of a replica's key", expected=name, found=key.name)
        present = self.replicas.get(node_id, ())
        if present == statement.keys:
            raise InvalidKeyStatement(f"replica {node_id} has these keys already")
        self._check_new([key for key in statement.keys if key not in present])
        signing = [_plain(present[0])] if present else []
        # A statement may keep the key of type 04 and change only the other one.
        return [log, *dict.fromkeys([*signing, _plain(statement.keys[0])])]

    def _check_retirement(self, node_id: str, statement: KeyStatement) -> list[VerifierKey]:
        present = self.replicas.get(node_id)
        if present != statement.keys:
            raise InvalidKeyStatement(f"replica {node_id} does not have these keys")
        return [self._present_log()]

    def has_named(self, public_key: bytes) -> bool:
        """Whether this key has ever been registered as a signing key of the log or of a replica."""
        return public_key in self._ever

    def _present_log(self) -> VerifierKey:
        if self.log is None:
            raise InvalidKeyStatement("the first statement sets the log's key")
        return self.log

    def _check_new(self, keys: Sequence[VerifierKey]) -> None:
        for key in keys:
            if self.has_named(key.public_key) or (key.name, key.key_id) in self._ids:
                raise InvalidKeyStatement(f"{key.name} with id {key.key_id.hex()} was used before")


def _plain(key: VerifierKey) -> VerifierKey:
    """Retype a cosigning key as an ordinary Ed25519 key, to verify texts that are not checkpoints."""
    return VerifierKey(key.name, ED25519, key.public_key)
