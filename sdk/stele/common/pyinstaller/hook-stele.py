"""PyInstaller cannot see the lazy import behind `stele.open` and `stele.client`."""

hiddenimports = ["stele.client.local"]
