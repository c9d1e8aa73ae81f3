"""Starts and stops a peer's processes, and reads their resource usage."""

import os
import re
import signal
import socket
import subprocess
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from bench import limits
from bench.common.connection import BenchmarkError


def start(
    command: Sequence[str],
    log: Path,
    *,
    environment: Mapping[str, str] | None = None,
) -> subprocess.Popen[bytes]:
    """Start a process; its output is appended to the file ``log``."""
    with log.open("ab") as output:
        return subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=environment
        )


def stop(processes: Sequence[subprocess.Popen[bytes]]) -> None:
    """Terminate processes, and kill those that do not end in time."""
    for process in processes:
        process.send_signal(signal.SIGTERM)
    deadline_s = time.monotonic() + limits.STOP_TIMEOUT_S
    for process in processes:
        try:
            process.wait(max(0.1, deadline_s - time.monotonic()))
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


def free_ports(*offsets: int) -> int:
    """A base port such that it plus each of the ``offsets`` is free on the loopback interface."""
    for base in range(17_400, 27_400, 200):
        if all(_is_free(base + offset) for offset in offsets):
            return base
    raise BenchmarkError("found no free ports")


def _is_free(port: int) -> bool:
    with socket.socket() as candidate:
        candidate.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            candidate.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def memory_bytes(pid: int) -> tuple[int, int]:
    """Current and maximum resident memory of a process (VmRSS and VmHWM in proc(5))."""
    fields = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    now, highest = (int(fields[name].split()[0]) * 1024 for name in ("VmRSS", "VmHWM"))
    return now, highest


def reset_highest_memory(pid: int) -> None:
    """Let the maximum resident memory begin again at the current value (clear_refs in proc(5))."""
    Path(f"/proc/{pid}/clear_refs").write_text("5")


def disk_written_bytes(pid: int) -> int:
    """Bytes that a process has written to disks (write_bytes in proc(5)); 0 on file systems in memory."""
    fields = dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())
    return int(fields["write_bytes"])


def network_sent_bytes(ports: Sequence[int]) -> int:
    """Bytes transferred in both directions by open connections of servers on these ports (ss(8))."""
    command = ["ss", "-tinOH", "state", "established"]
    shown = subprocess.run(command, capture_output=True, check=True, text=True).stdout
    total = 0
    for line in shown.splitlines():
        sent = re.search(r"bytes_sent:(\d+)", line)
        if sent and any(f":{port} " in line for port in ports):
            total += int(sent[1])
    return total


def children(pid: int) -> list[int]:
    """The running children of a process (task/*/children in proc(5))."""
    found: list[int] = []
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with suppress(FileNotFoundError, ProcessLookupError):  # The thread has just ended.
            found += map(int, (thread / "children").read_text().split())
    return found


def processor_s(pid: int, *, with_ended_children: bool = False) -> float:
    """Processor time that a process has used so far (utime and stime in proc(5))."""
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return sum(map(int, fields[11 : 15 if with_ended_children else 13])) / os.sysconf("SC_CLK_TCK")


def tree_processor_s(pid: int) -> float:
    """Processor time of a process and all its descendants, including those that have ended."""
    total_s = processor_s(pid, with_ended_children=True)
    for child in children(pid):
        with suppress(FileNotFoundError, ProcessLookupError):  # It has just ended.
            total_s += tree_processor_s(child)
    return total_s
