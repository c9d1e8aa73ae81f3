"""Searches a node's files for content that should have left them."""

from chaos.checkers.traces import files_with

__all__ = ["files_with"]
