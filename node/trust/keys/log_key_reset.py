"""Checks the log key before a recovery, and resets it if it is lost."""

from __future__ import annotations

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from consensus.raft.recovery import payloads_after
from node.config import Config
from node.ledger.own_ledgers import SYSTEM_LEDGER
from node.trust.keys.hardware_key_files import stage_named_log_key, take_up_named_keys
from node.trust.keys.key_journal import RecordedKeys
from node.trust.keys.own_keys import LogKeys
from node.trust.keys.signing_keys import SigningKeyInvalid
from stele.format.key_statement import reset_log_text
from stele.format.note import SigningKey, sign_note
from stele.hardware import HardwareKeyError, is_key_uri
from stele.verify.errors import VerificationError
from stele.verify.key_history import KEYS_TABLE, KeyHistory, note_in
from stele.verify.note import VerifierKey
from storage.commands import Transact, decode_group
from storage.store import Store


def check_log_key(config: Config, store: Store, *, reset: bool, discards_unapplied: bool) -> str | None:
    """Check that a stopped node has the log key that signs the checkpoints in its store.

    Returns None if log_key_file has that key; with `reset`, a key in an HSM must also be able to sign.
    Otherwise, with `reset`, returns a signed statement that replaces the log key with the new key from
    log_key_file. Raises SigningKeyInvalid, HardwareKeyError, ConsensusError and OSError.
    """
    history = RecordedKeys(store).history() if discards_unapplied else _history(store)
    take_up_named_keys(config, history)
    held = LogKeys(config.log_key_path)
    present = held.present(history)
    if history.log is None or (present is not None and not (reset and _is_lost(present))):
        return None
    if not reset:
        raise lacking_log_key(config, history.log)
    if is_key_uri(config.log_key_file):
        new: Ed25519PrivateKey = stage_named_log_key(config, history)
    else:
        new = _new_key_in_file(config, held, history)
    signer = SigningKey(history.log.name, new)
    return sign_note(reset_log_text(signer.verifier_key()), signer)


def lacking_log_key(config: Config, key: VerifierKey) -> SigningKeyInvalid:
    return SigningKeyInvalid(
        f"log_key_file: {config.log_key_path} lacks the key that signs for this data, {key}. "
        "Bring the log-key.pem from the time of the data. If that key is lost, --reset-log-key continues "
        "with the key in the file, and clients need a new trust policy"
    )


def _new_key_in_file(config: Config, held: LogKeys, history: KeyHistory) -> Ed25519PrivateKey:
    """The only key in the file that can sign and that the log has not used."""
    used = {key.public_key for key in (history.log, *history.former_logs) if key is not None}
    new = [key for key in held.held if key.public_key().public_bytes_raw() not in used and not _is_lost(key)]
    if not new:
        raise SigningKeyInvalid(
            f"log_key_file: {config.log_key_path} has only former keys of the log, which cannot return, or "
            "a lost one; create a new one with openssl genpkey -algorithm ed25519, or steled keys create"
        )
    if len(new) > 1:
        raise SigningKeyInvalid(
            f"log_key_file: {config.log_key_path} has {len(new)} keys that the log has not used; name a "
            "file with only the key that the log should continue with"
        )
    return new[0]


def _is_lost(key: Ed25519PrivateKey) -> bool:
    """Whether `key` is in an HSM and fails to make a test signature."""
    try:
        key.sign(b"")
    except HardwareKeyError:
        return True
    return False


def _history(store: Store) -> KeyHistory:
    """The cluster's key history, including unapplied Raft entries, because a recovery commits them."""
    history = RecordedKeys(store).history()
    for _, payload in payloads_after(store.raft_rows, store.machine.applied_index):
        for command in decode_group(payload).commands:
            if isinstance(command, Transact) and command.ledger == SYSTEM_LEDGER:
                for operation in command.operations:
                    if operation.table == KEYS_TABLE and operation.payload:
                        _apply(history, operation.payload)
    return history


def _apply(history: KeyHistory, payload: bytes) -> None:
    try:
        history.apply(note_in(payload))
    except VerificationError:
        return  # It has no effect, as in RecordedKeys.
