"""The commands `steled keys …`."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Annotated

from cyclopts import App, Parameter

from node.cli.settings import SOURCES, ConfigFile
from node.config import Config
from node.trust.keys import key_rotation
from node.trust.keys.key_rotation import KeyRotationFailed
from node.trust.keys.signing_keys import SigningKeyInvalid
from stele.hardware import HardwareKey, HardwareKeyError, KeyRefused, KeyUri, keys_in
from stele.key_files.private_keys import encode_private_key

Uri = Annotated[str | None, Parameter(help="The new key, created in hardware with steled keys create.")]

keys_app = App(name="keys", config=SOURCES, help="Create, rotate and retire the keys that sign checkpoints.")


@keys_app.command
def create(uri: str, /) -> int:
    """Create an Ed25519 key in hardware (PKCS#11), and print its key file.

    Use its first line in a setting, or store the output in a file and name the file.

    Parameters
    ----------
    uri
        pkcs11:token=TOKEN;object=LABEL?module-path=FILE&pin-source=file:PATH, as in RFC 7512. Also
        pin-source=env:NAME; a PIN in the URI itself is refused.
    """
    return _run(lambda: encode_private_key(HardwareKey.create(uri)).decode().rstrip())


@keys_app.command
def find(uri: str, /) -> int:
    """Find Ed25519 keys in hardware, and print them as steled keys create does.

    Parameters
    ----------
    uri
        As for steled keys create. Unknown parts of the path can be omitted.
    """

    def work() -> str:
        found = keys_in(KeyUri.parse(uri))
        if not found:
            raise KeyRefused(f"{KeyUri.parse(uri).shown}: there is no such Ed25519 key")
        return "".join(encode_private_key(each).decode() for each in found).rstrip()

    return _run(work)


@keys_app.command
def rotate_replica(
    settings: Config,
    *,
    config: ConfigFile = None,
    ml_dsa: Annotated[bool, Parameter(negative="")] = False,
    uri: Uri = None,
) -> int:
    """Replace this node's cosigner key. Its current key and the log key sign that.

    Parameters
    ----------
    ml_dsa
        Also cosign with an ML-DSA-44 key, which resists quantum computers.
    """
    return _run(lambda: "\n".join(key_rotation.rotate_replica(settings, ml_dsa=ml_dsa, uri=uri)))


@keys_app.command
def add_log_key(settings: Config, *, config: ConfigFile = None, uri: Uri = None) -> int:
    """Add a new log key to log_key_file, after the current one.

    Then copy the file to every node. If a key was already added but is not yet in use, and its HSM fails,
    --uri replaces that key.
    """

    def work() -> str:
        added = key_rotation.add_log_key(settings, uri)
        return f"{settings.log_key_path}: {'a new key was added' if added else 'a new key waits already'}"

    return _run(work)


@keys_app.command
def rotate_log(
    settings: Config, *, config: ConfigFile = None, stolen: Annotated[bool, Parameter(negative="")] = False
) -> int:
    """Switch the log to its new key. The current key and the new one sign the change.

    This changes the secrets of QLDB drivers: run `stele token aws` again for each.

    Parameters
    ----------
    stolen
        The log's key or a former key may have been stolen: updated policies keep no keys from before now.
    """
    return _run(lambda: key_rotation.rotate_log(settings, stolen=stolen))


@keys_app.command
def remove_former(settings: Config, *, config: ConfigFile = None) -> int:
    """Remove this node's former keys.

    Restart the node afterwards, so that they stop signing.
    """

    def work() -> str:
        changed = key_rotation.remove_former(settings)
        return f"removed from {', '.join(changed)}" if changed else "there is no former key"

    return _run(work)


@keys_app.command
def retire_replica(node: str, /, settings: Config, *, config: ConfigFile = None) -> int:
    """Retire the keys of a replica, because they were lost or stolen.

    Parameters
    ----------
    node
        Id of the node whose keys become invalid.
    """
    return _run(lambda: "\n".join(key_rotation.retire_replica(settings, node)))


def _run(work: Callable[[], str]) -> int:
    try:
        done = work()
    except (KeyRotationFailed, SigningKeyInvalid, HardwareKeyError, OSError) as error:
        sys.stderr.write(f"steled: {error}\n")
        return 1
    sys.stdout.write(f"{done}\n")
    return 0
