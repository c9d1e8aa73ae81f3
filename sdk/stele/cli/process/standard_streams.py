"""Prepare the standard streams of a command."""

from __future__ import annotations

import io
import os
import shutil
import sys

WIDTH_MIN = 40


def prepare_streams() -> None:
    """Open missing standard streams, and set UTF-8 and a usable width.

    Bytes that are not UTF-8, as in names of files, are printed as escapes. Lines end with LF on Windows too,
    because CR would spoil signed notes and change the cells of CSV.
    """
    # The first connection would reuse a closed standard descriptor, and output would go to the server.
    while (descriptor := os.open(os.devnull, os.O_RDWR)) <= 2:
        pass
    os.close(descriptor)
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, open(os.devnull, mode, encoding="utf-8"))  # noqa: SIM115
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(encoding="utf-8", errors="backslashreplace", newline="\n")
    width = shutil.get_terminal_size().columns
    if width < WIDTH_MIN or "COLUMNS" in os.environ:  # rich does not check COLUMNS=0.
        os.environ["COLUMNS"] = str(max(width, WIDTH_MIN))
