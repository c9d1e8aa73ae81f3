"""Updates key files from settings that name a key in hardware."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from node.config import Config
from node.trust.keys.signing_keys import CosignerKeys, SigningKeyInvalid, next_key_file
from stele.files import write_private
from stele.hardware import HardwareKey, HardwareKeyError, KeyUri, is_key_uri
from stele.private_keys import PrivateKey, PrivateKeyInvalid, encode_private_key, read_private_keys
from stele.verify.key_history import KeyHistory


def take_up_named_keys(config: Config, history: KeyHistory) -> None:
    """Write keys that settings name by a `pkcs11:` URI to key files.

    A setting is used only if its file is missing, or lacks the current key. After a rotation, the
    setting may still name a former key, which must not return. Raises SigningKeyInvalid and OSError.
    """
    if is_key_uri(config.log_key_file):
        _take_up("log_key_file", str(config.log_key_file), config.log_key_path, history)
    if is_key_uri(config.cosigner_key_file):
        _take_up("cosigner_key_file", str(config.cosigner_key_file), config.cosigner_key_path, None)
        _stage_current_cosigner_key(config, history)


def add_named_log_key(config: Config) -> None:
    """Add the key that the URI in log_key_file names now to log-key.pem, unless the file has it.

    Raises SigningKeyInvalid and OSError.
    """
    if not is_key_uri(config.log_key_file):
        return
    try:
        keys, named = read_private_keys(config.log_key_path), HardwareKey.open(str(config.log_key_file))
    except (HardwareKeyError, PrivateKeyInvalid) as error:
        raise SigningKeyInvalid(
            f"log_key_file: {error}; if that key is lost, set the URI of a new one"
        ) from error
    if named.public_key() not in [key.public_key() for key in keys]:
        write_private(config.log_key_path, b"".join(map(encode_private_key, [*keys, named])))


def outdated_setting(field: str, setting: Path | None, in_use: object) -> list[str]:
    """An alarm if a setting's URI does not name the key in use.

    Only the data directory names that key then, and it may be lost.
    """
    if not is_key_uri(setting) or in_use is None:
        return []
    if not isinstance(in_use, HardwareKey):
        return [
            f"{field} names a key in hardware, but the key in use is in a file of the data directory; rotate "
            "to the key in hardware (docs/hardware-keys.md)"
        ]
    if KeyUri.parse(str(setting)).names(in_use.uri):
        return []
    return [
        f"{field} does not name the key in use, {in_use.uri.shown}; set it to the URI of that key and "
        "restart the node, or the node cannot sign after the loss of its disk"
    ]


def _take_up(field: str, text: str, path: Path, log: KeyHistory | None) -> None:
    """`log` is the history of the log's keys, if the file holds those."""
    try:
        uri = KeyUri.parse(text)
        before = read_private_keys(path) if path.exists() else []
        keys = [_with_place(key, uri) for key in before]
        if not keys:
            keys = [HardwareKey.open(uri)]
        elif log is not None and _lacks_current(keys, log) and not any(_names(uri, key) for key in keys):
            keys = [*(key for key in keys if not _is_former_uri(key, log)), HardwareKey.open(uri)]
    except (HardwareKeyError, PrivateKeyInvalid) as error:
        raise SigningKeyInvalid(f"{field}: {error}") from error
    if keys != before:
        write_private(path, b"".join(encode_private_key(key) for key in keys))


def _stage_current_cosigner_key(config: Config, history: KeyHistory) -> None:
    """Make the setting's key the next one, if the journal names it and the file lacks it.

    The node then switches to it as after a rotation (`ReplicaKeys.named_in`).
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


def _lacks_current(keys: list[PrivateKey], history: KeyHistory) -> bool:
    held = {key.public_key().public_bytes_raw() for key in keys}
    return history.log is not None and history.log.public_key not in held


def _is_former_uri(key: PrivateKey, history: KeyHistory) -> bool:
    """Whether an entry names a former log key in hardware; dropping it loses no secret."""
    former = {each.public_key for each in history.former_logs}
    return isinstance(key, HardwareKey) and key.public_key().public_bytes_raw() in former


def _with_place(key: PrivateKey, uri: KeyUri) -> PrivateKey:
    """The key with the current module path and PIN source of the setting."""
    if not isinstance(key, HardwareKey) or not uri.names(key.uri):
        return key
    moved = replace(key.uri, module_path=uri.module_path, pin_source=uri.pin_source)
    return key if moved == key.uri else HardwareKey(moved, key.public_key())
