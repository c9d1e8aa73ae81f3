"""PyInstaller hook that declares the modules that `stele.open` and `stele.client` import lazily."""

hiddenimports = ["stele.client.local"]
