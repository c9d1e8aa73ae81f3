"""Errors about what a user has given: options and files."""


class UsageError(Exception):
    """Arguments that contradict each other or are invalid."""

    code = "invalid-option"


class InputError(Exception):
    """An unusable file or standard input."""

    code = "invalid-input"
