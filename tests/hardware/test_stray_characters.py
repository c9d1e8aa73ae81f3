"""A URI after stray characters is not the name of a file."""

from __future__ import annotations

from pathlib import Path

import pytest

from stele.key_files.private_keys import PrivateKeyInvalid, load_or_create_key


@pytest.mark.parametrize("stray", [" ", "\t", '"', " '"])
def test_no_key_in_software_is_created(stray: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    with pytest.raises(PrivateKeyInvalid, match="does not begin with pkcs11:"):
        load_or_create_key(Path(f"{stray}pkcs11:token=t;object=ada?module-path=/usr/lib/module.so"))
    assert list(tmp_path.iterdir()) == []
