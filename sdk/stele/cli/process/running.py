"""Runs a sink, source or gateway: reports missing packages, serves metrics, handles signals."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Coroutine, Iterator
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, Any

from stele.cli.process.exits import InputError, UsageError
from stele.common.extras import install_advice

if TYPE_CHECKING:
    from stele.runner.metrics import ServedMetrics


async def run_until_stopped(
    work: Coroutine[Any, Any, object], metrics: ServedMetrics, metrics_listen: str | None, *, once: bool
) -> bool:
    """Run `work` while serving the metrics. Unless `once`, SIGTERM cancels it and the result is False."""
    with ExitStack() as stack:
        stack.callback(work.close)
        if metrics_listen:
            _serve(metrics, metrics_listen, stack)
        running = asyncio.create_task(work)
        if not once:
            asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, running.cancel)
        try:
            await asyncio.wait([running])
        finally:
            running.cancel()
            await asyncio.wait([running])
        if metrics_listen and not once and not running.cancelled():
            await metrics.flush()
    if running.cancelled():
        return False
    running.result()
    return True


def host_and_port(option: str, address: str, example: str) -> tuple[str, int]:
    """The parts of an option's HOST:PORT. Raises UsageError."""
    host, _, port = address.rpartition(":")
    if not (host and port.isdecimal() and int(port) < 1 << 16):
        raise UsageError(f"{option} needs HOST:PORT, such as {example}")
    return host.strip("[]"), int(port)


def _serve(metrics: ServedMetrics, address: str, stack: ExitStack) -> None:
    from prometheus_client import start_http_server

    host, port = host_and_port("--metrics-listen", address, "127.0.0.1:9464")
    try:
        server, _thread = start_http_server(port, host, metrics.registry)
    except OSError as error:
        raise InputError(f"cannot listen on {address}: {error.strerror or error}") from error
    stack.callback(server.server_close)
    stack.callback(server.shutdown)


@contextmanager
def needing_extra(name: str) -> Iterator[None]:
    """Turn a failed import into the advice of `install_advice`."""
    try:
        yield
    except ImportError as error:
        raise InputError(f"the package {error.name} is missing: {install_advice(name)}") from error
