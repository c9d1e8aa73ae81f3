"""Rotation and retirement of keys in a running cluster (`steled keys`).

Statements are signed here, where the private keys are, and recorded by the leader
(node/trust/keys/key_journal.py). Nodes use a new key once they have applied the statement that names it.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node.config import Config
from node.ledger.own_ledgers import SYSTEM_LEDGER
from node.own_node import NotDone, ask_own_node, repeated
from node.trust.hardware import is_failing
from node.trust.keys.own_keys import LogKeys
from node.trust.keys.signing_keys import CosignerKeys, former_key_file, load_log_keys, next_key_file
from stele.common.drafts import one_writer
from stele.common.files import write_private
from stele.format.key_statement import ROUTINE, retire_replica_text, set_log_text, set_replica_text
from stele.format.note import SigningKey, sign_note
from stele.hardware import HardwareKey, HardwareKeyError
from stele.key_files.private_keys import encode_private_key
from stele.verify.errors import VerificationError
from stele.verify.key_history import KeyHistory

_KEYS_PATH = "/v1/cluster/keys"


class KeyRotationFailed(Exception):
    """Nothing was recorded; the message says why."""


class _KeysPending(KeyRotationFailed):
    """The cluster has not recorded its keys yet, or this node has not switched to its new key yet."""


def rotate_replica(config: Config, *, ml_dsa: bool, uri: str | None = None) -> list[str]:
    """Replace this node's cosigner key; return the new verifier keys.

    The current key and the log's key sign the change. `uri` names a new key in hardware. Raises
    KeyRotationFailed, SigningKeyInvalid, HardwareKeyError and OSError.
    """
    history = _history(config)
    present = repeated(lambda: _present_keys(config, history), _KeysPending)
    path = config.cosigner_key_path
    retired = {str(key) for _, key in history.retired}
    with one_writer(path):
        following = _following(path, present, history, ml_dsa=ml_dsa, uri=uri)
    signers = [_log_signer(config, history), following.plain]
    if not retired.intersection(present.verifier_keys):
        signers.insert(1, present.plain)
    try:
        statement = sign_note(set_replica_text(config.node_id, following.verifier_keys), *signers)
    except HardwareKeyError as error:
        if not is_failing(present.plain.private_key):
            raise
        raise KeyRotationFailed(
            f"{error}; if this key is lost, retire it first: "
            f"steled keys retire-replica {config.node_id} --config FILE"
        ) from error
    _record(config, statement)
    return following.verifier_keys


def _present_keys(config: Config, history: KeyHistory) -> CosignerKeys:
    """Read this node's current keys, which the journal names.

    Raises KeyRotationFailed if it names others, and SigningKeyInvalid.
    """
    path = config.cosigner_key_path
    present = CosignerKeys.read(f"{config.cluster}/{config.node_id}", path)
    named = [str(key) for key in history.replicas.get(config.node_id, ())]
    if named in ([], present.verifier_keys):
        return present
    waiting = next_key_file(path)
    if waiting.exists() and CosignerKeys.read(present.plain.name, waiting).verifier_keys == named:
        raise _KeysPending(f"{config.node_id} has not adopted the key of its last rotation: is it running?")
    raise KeyRotationFailed(
        f"the journal names another key of {config.node_id} than {path} holds; if that one is in "
        "hardware, set cosigner_key_file to its URI and restart the node; if it is lost, "
        f"retire it first: steled keys retire-replica {config.node_id} --config FILE"
    )


def _following(
    path: Path, present: CosignerKeys, history: KeyHistory, *, ml_dsa: bool, uri: str | None
) -> CosignerKeys:
    """Read or create the cosigner key to rotate to.

    The key is saved to disk before it is recorded in the journal. A pending key is never replaced, because an
    earlier request may have recorded it, even if the response to that request was lost.
    """
    waiting, name = next_key_file(path), present.plain.name
    if waiting.exists():
        found = CosignerKeys.read(name, waiting)
        if uri is not None and not _is_at(found.plain.private_key, uri):
            raise KeyRotationFailed(
                f"a key other than --uri is pending in {waiting}, from an unfinished rotation. Finish it "
                "without --uri; if that key is lost, delete the file and repeat this command"
            )
        return found
    following = CosignerKeys.with_new(name, _next_key(present.plain.private_key, uri, history), ml_dsa=ml_dsa)
    following.write(waiting, owner_of=path)
    return following


def _is_at(key: Ed25519PrivateKey, uri: str) -> bool:
    """Whether a key is the one in hardware that the URI names. Raises HardwareKeyError."""
    return isinstance(key, HardwareKey) and key.public_key() == HardwareKey.open(uri).public_key()


def _why_lost(key: Ed25519PrivateKey) -> str | None:
    """Why a key in hardware cannot sign; None if it can."""
    try:
        if isinstance(key, HardwareKey):
            key.make_seed()
    except HardwareKeyError as error:
        return str(error)
    return None


def _next_key(present: Ed25519PrivateKey, uri: str | None, history: KeyHistory) -> Ed25519PrivateKey:
    """Generate a key, or open the one in hardware that the URI names.

    Raises KeyRotationFailed and HardwareKeyError.
    """
    if uri is not None:
        key = HardwareKey.open(uri)
        # The leader would refuse it, too, but it would stay in the file and block the next rotation.
        if history.has_named(key.public_key().public_bytes_raw()):
            raise KeyRotationFailed(
                f"{key.uri.shown} is or was a log key or cosigner key of this cluster; create a new key with "
                "steled keys create"
            )
        return key
    if isinstance(present, HardwareKey):
        raise KeyRotationFailed(
            "the present key is in hardware: make the next one there, too, with steled keys create, and give "
            "its URI with --uri"
        )
    return Ed25519PrivateKey.generate()


def add_log_key(config: Config, uri: str | None = None) -> bool:
    """Append a new log key to log_key_file; return False if a usable new key is already pending.

    `uri` names a key in an HSM. If the pending key's HSM fails, the key at `uri` replaces the pending key.
    No secret is lost, because the file has only that key's URI.

    Raises KeyRotationFailed, SigningKeyInvalid, HardwareKeyError and OSError.
    """
    with one_writer(config.log_key_path):
        history, path = _history(config), config.log_key_path
        present, waiting = load_log_keys(path), _next_log_key(config, history)
        kept = present
        if waiting is not None:
            lost = _why_lost(waiting.private_key)
            if lost is None and (uri is None or _is_at(waiting.private_key, uri)):
                return False
            if lost is None:
                raise KeyRotationFailed(
                    f"a key other than --uri is pending in {path}, and can sign. Switch to it with steled "
                    "keys rotate-log first, or remove its entry, the last one, from that file on every node"
                )
            if uri is None:
                raise KeyRotationFailed(
                    f"the pending key in {path} cannot sign: {lost}; if it is lost, replace it with --uri"
                )
            kept = [key for key in present if key.public_key() != waiting.private_key.public_key()]
        keys = [*kept, _next_key(present[0], uri, history)]
        write_private(path, b"".join(encode_private_key(key) for key in keys), owner_of=path)
    return True


def rotate_log(config: Config, *, stolen: bool = False) -> str:
    """Start signing checkpoints with the new key in log_key_file; return its verifier key.

    With `stolen`, clients drop the earlier keys when they update their trust policies.
    Raises KeyRotationFailed, SigningKeyInvalid.
    """
    history = _history(config)
    following = _next_log_key(config, history)
    if following is None:
        raise KeyRotationFailed(
            f"{config.log_key_path} holds no new key, only keys that the log has already used. Make one "
            "with steled keys add-log-key, and bring the file to every node first"
        )
    signers = [_log_signer(config, history), following]
    if not stolen:
        signers.append(SigningKey(ROUTINE, following.private_key))
    _record(config, sign_note(set_log_text(following.verifier_key()), *signers))
    return following.verifier_key()


def retire_replica(config: Config, node_id: str) -> list[str]:
    """Retire the keys of a replica; return them. Only the log's key can sign this.

    Raises KeyRotationFailed, SigningKeyInvalid.
    """
    history = _history(config)
    keys = [str(key) for key in history.replicas.get(node_id, ())]
    if not keys:
        raise KeyRotationFailed(f"replica {node_id} has no key to retire")
    _record(config, sign_note(retire_replica_text(node_id, keys), _log_signer(config, history)))
    return keys


def remove_former(config: Config) -> list[str]:
    """Remove this node's former keys. They stop signing once it is restarted.

    Returns the changed files, none if there are no former keys. Raises KeyRotationFailed, SigningKeyInvalid
    and OSError.
    """
    history, path = _history(config), config.log_key_path
    _log_signer(config, history)  # Raises if the current key is missing.
    former = {key.public_key for key in history.former_logs}
    with one_writer(path):
        held = load_log_keys(path)
        kept = [key for key in held if key.public_key().public_bytes_raw() not in former]
        changed: list[str] = []
        if len(kept) < len(held):
            write_private(path, b"".join(encode_private_key(key) for key in kept), owner_of=path)
            changed.append(str(path))
    replaced = former_key_file(config.cosigner_key_path)
    if replaced.exists():
        replaced.unlink()
        changed.append(str(replaced))
    return changed


def _next_log_key(config: Config, history: KeyHistory) -> SigningKey | None:
    known = {key.public_key for key in [*history.former_logs, *filter(None, [history.log])]}
    for key in load_log_keys(config.log_key_path):
        if key.public_key().public_bytes_raw() not in known:
            return SigningKey(_log_name(config), key)
    return None


def _log_signer(config: Config, history: KeyHistory) -> SigningKey:
    signers = LogKeys(config.log_key_path).signers(_log_name(config), history)
    if not signers:
        raise KeyRotationFailed(f"{config.log_key_path} does not hold the log's present key")
    return signers[0]


def _log_name(config: Config) -> str:
    return f"{config.cluster}/{SYSTEM_LEDGER}"


def recorded_history(config: Config) -> KeyHistory:
    """The cluster's recorded keys, with every statement verified.

    It is empty just after the cluster was created. Raises KeyRotationFailed.
    """
    history = KeyHistory()
    try:
        for each in _ask(config, "GET")["statements"]:
            history.apply(each["statement"])
    except VerificationError as error:
        raise KeyRotationFailed(f"the cluster returned an invalid statement: {error}") from error
    return history


def _history(config: Config) -> KeyHistory:
    """Fetch the cluster's key history, retrying until it includes the log key."""

    def look() -> KeyHistory:
        history = recorded_history(config)
        if history.log is None:
            raise _KeysPending("the cluster has not recorded its log key; the log of its leader says why")
        return history

    return repeated(look, _KeysPending)


def _record(config: Config, note: str) -> None:
    _ask(config, "POST", note)


def _ask(config: Config, method: str, body: str | None = None) -> Any:
    try:
        return ask_own_node(config, method, _KEYS_PATH, body)
    except NotDone as error:
        raise KeyRotationFailed(str(error)) from error
