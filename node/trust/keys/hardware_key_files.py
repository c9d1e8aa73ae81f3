"""Updates key files from settings that name a key in a hardware security module (HSM).

The journal records which key is in use; the setting's URI only says how to reach a key. The key file caches
the URI and the public key, so that a node starts without the HSM.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from node.config import Config
from node.trust.keys.signing_keys import CosignerKeys, SigningKeyInvalid, next_key_file
from stele.common.files import write_private
from stele.hardware import HardwareKey, HardwareKeyError, KeyUri, is_key_uri
from stele.key_files.private_keys import PrivateKey, PrivateKeyInvalid, encode_private_key, read_private_keys
from stele.verify.key_history import KeyHistory


def take_up_named_keys(config: Config, history: KeyHistory) -> None:
    """Write the HSM keys that settings name by a `pkcs11:` URI to the key files.

    The setting's URI replaces a cached URI of the same public key. A key that is new to the file is added
    only if the file is missing or lacks the current key: after a rotation, the setting may still name the old
    key, which must not come back into use. Raises SigningKeyInvalid and OSError.
    """
    if is_key_uri(config.log_key_file):
        _take_up("log_key_file", str(config.log_key_file), config.log_key_path, history)
    if is_key_uri(config.cosigner_key_file):
        text, path = str(config.cosigner_key_file), config.cosigner_key_path
        _take_up("cosigner_key_file", text, path, None)
        if next_key_file(path).exists():
            # `ReplicaKeys` reports an invalid file when it needs the next key.
            with suppress(SigningKeyInvalid):
                _take_up("cosigner_key_file", text, next_key_file(path), None)
        _stage_current_cosigner_key(config, history)


def stage_named_log_key(config: Config, history: KeyHistory) -> HardwareKey:
    """Stage the HSM key from the setting `log_key_file` as the next log key, and return the key.

    Other staged HSM keys are removed, because they would block the next rotation if their HSM is lost. Raises
    SigningKeyInvalid and OSError.
    """
    try:
        keys, named = read_private_keys(config.log_key_path), HardwareKey.open(str(config.log_key_file))
    except (HardwareKeyError, PrivateKeyInvalid) as error:
        raise SigningKeyInvalid(
            f"log_key_file: {error}; if that key is lost, set the URI of a new one"
        ) from error
    if history.has_named(_public(named)):
        raise SigningKeyInvalid(
            f"log_key_file: {named.uri.shown} is or was a log key or cosigner key of this cluster; set the "
            "URI of a new one (steled keys create)"
        )
    kept = [key for key in keys if not isinstance(key, HardwareKey) or history.has_named(_public(key))]
    _write(config.log_key_path, [*kept, named])
    return named


def outdated_setting(field: str, setting: Path | None, in_use: object) -> list[str]:
    """An alarm if a setting's URI does not name the key in use.

    In that case, the node could no longer find its key after losing its data directory.
    """
    if not is_key_uri(setting) or in_use is None:
        return []
    if not isinstance(in_use, HardwareKey):
        return [
            f"{field} names a key in hardware, but the key in use is in a file of the data directory; rotate "
            "to the key in hardware, or, if it is the same key, move that file away and restart the node "
            "(docs/operate/hsm.md)"
        ]
    if KeyUri.parse(str(setting)).names(in_use.uri):
        return []
    return [
        f"{field} does not name the key in use, {in_use.uri.shown}; set it to the URI of that key and "
        "restart the node, or the node cannot sign after the loss of its disk. If it names a copy of that "
        "key, restart the node while the token of the copy is available"
    ]


def _take_up(field: str, text: str, path: Path, log: KeyHistory | None) -> None:
    """Make the key file at `path` refer to the HSM key whose `pkcs11:` URI is `text`, where needed.

    See `take_up_named_keys`. `log` is the key history if `path` is the log key file, otherwise None.
    """
    try:
        uri = KeyUri.parse(text)
        before = read_private_keys(path) if path.exists() else []
        keys = [_with_place(key, uri) for key in before]
        lacks_key = not keys or (log is not None and _lacks_current(keys, log))
        try:
            named = HardwareKey.open(uri)
        except HardwareKeyError:
            if lacks_key and not any(_names(uri, key) for key in keys):
                raise
        else:
            if any(_public(key) == _public(named) for key in keys):
                keys = [named if _is_uri_of(key, named) else key for key in keys]
            elif lacks_key:
                keys = [*(key for key in keys if log is None or not _is_former_uri(key, log)), named]
    except (HardwareKeyError, PrivateKeyInvalid) as error:
        raise SigningKeyInvalid(f"{field}: {error}") from error
    if list(map(encode_private_key, keys)) != list(map(encode_private_key, before)):
        _write(path, keys)


def _write(path: Path, keys: list[PrivateKey]) -> None:
    write_private(path, b"".join(map(encode_private_key, keys)))


def _stage_current_cosigner_key(config: Config, history: KeyHistory) -> None:
    """Prepare a switch to the HSM key that the setting `cosigner_key_file` names.

    If `history` records that key for this node, but the node does not use it yet, write it to the file for
    the next key. The node then switches to it as after a rotation (`ReplicaKeys.named_in`).
    """
    path, name = config.cosigner_key_path, f"{config.cluster}/{config.node_id}"
    current = [str(key) for key in history.replicas.get(config.node_id, ())]
    held, uri = CosignerKeys.read(name, path), KeyUri.parse(str(config.cosigner_key_file))
    if (
        current in ([], held.verifier_keys)
        or _names(uri, held.plain.private_key)
        or next_key_file(path).exists()
    ):
        return
    try:
        named = CosignerKeys(name, [HardwareKey.open(uri)])
    except HardwareKeyError as error:
        raise SigningKeyInvalid(f"cosigner_key_file: {error}") from error
    if named.verifier_keys == current:
        named.write(next_key_file(path))


def _names(uri: KeyUri, key: PrivateKey) -> bool:
    return isinstance(key, HardwareKey) and uri.names(key.uri)


def _public(key: PrivateKey) -> bytes:
    return key.public_key().public_bytes_raw()


def _is_uri_of(key: PrivateKey, named: HardwareKey) -> bool:
    """Whether `key` is a reference to the same hardware key as `named`.

    False for a private key in the file: it may be the only backup of `named`.
    """
    return isinstance(key, HardwareKey) and _public(key) == _public(named)


def _lacks_current(keys: list[PrivateKey], history: KeyHistory) -> bool:
    held = {_public(key) for key in keys}
    return history.log is not None and history.log.public_key not in held


def _is_former_uri(key: PrivateKey, history: KeyHistory) -> bool:
    """Whether `key` is a replaced log key in an HSM.

    Such a key can safely be removed from the key file, which holds only its URI.
    """
    former = {each.public_key for each in history.former_logs}
    return isinstance(key, HardwareKey) and _public(key) in former


def _with_place(key: PrivateKey, uri: KeyUri) -> PrivateKey:
    """Return `key`, updated with the module path and PIN source of `uri` if `uri` names that key."""
    if not isinstance(key, HardwareKey) or not uri.names(key.uri):
        return key
    moved = replace(key.uri, module_path=uri.module_path, pin_source=uri.pin_source)
    return key if moved == key.uri else HardwareKey(moved, key.public_key())
