"""What `stele.open` refuses before a node serves."""

import os

import pytest

import stele
from node.local import preparing
from stele.client import FolderUnusable


def test_a_directory_for_sockets_must_be_private(books):
    os.chmod(os.environ["STELE_SOCKET_DIR"], 0o755)  # noqa: S103
    with pytest.raises(FolderUnusable, match="STELE_SOCKET_DIR"):
        stele.open(books)


@pytest.mark.parametrize("kind", ["nfs4", "cifs", "fuse.sshfs"])
def test_a_network_file_system_is_refused(books, monkeypatch, kind):
    device, mounts = books.parent.stat().st_dev, books.with_name(".mounts")
    mounts.write_text(f"36 35 {os.major(device)}:{os.minor(device)} / /home rw shared:1 - {kind} a:/b rw\n")
    monkeypatch.setattr(preparing, "_MOUNTS", mounts)
    with pytest.raises(FolderUnusable, match="network"):
        preparing.prepare(-1, "books", False)
