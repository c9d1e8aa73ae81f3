"""The entry point through which PyInstaller finds the hook in this folder."""


def hook_folders() -> list[str]:
    return list(__path__)
