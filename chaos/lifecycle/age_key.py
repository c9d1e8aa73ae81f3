"""The key with which a seed encrypts its backups and exports."""

from __future__ import annotations

from importlib.util import find_spec
from pathlib import Path

import pyrage


class AgeKey:
    def __init__(self, file: Path) -> None:
        self._secret = pyrage.x25519.Identity.generate()
        self.file, self.recipient = file, str(self._secret.to_public())
        file.write_text(f"{self._secret}\n")

    def decrypt_folder(self, source: Path, target: Path) -> None:
        """Copy all files as plaintext, including those that no manifest names."""
        for file in filter(Path.is_file, source.rglob("*")):
            data = file.read_bytes()
            is_encrypted = data.startswith(b"age-encryption.org/")
            copy = target / file.relative_to(source)
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(pyrage.decrypt(data, [self._secret]) if is_encrypted else data)


def key_of(seed: int, folder: Path) -> AgeKey | None:
    """Two of three seeds encrypt, unless they play a commit that cannot."""
    return AgeKey(folder / "identity.txt") if seed % 3 != 1 and find_spec("stele.encryption") else None
