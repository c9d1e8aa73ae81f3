"""Helpers that several packages share: errors, files, text and child processes."""
