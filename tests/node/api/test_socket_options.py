"""Client connections on a Python that lacks the names of Linux's socket options."""

import subprocess
import sys

SCRIPT = """
import asyncio, socket
vars(socket).pop("TCP_NOTSENT_LOWAT", None)
from node.api.edge.connection import KERNEL_UNSENT_SIZE_BYTES, Connection
from unittest.mock import Mock

async def main():
    loop = asyncio.get_running_loop()
    connection = Connection(Mock(), Mock())
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.create_connection(listener.getsockname()):
        accepted, _ = listener.accept()
        await loop.connect_accepted_socket(lambda: connection, accepted)
        assert accepted.getsockopt(socket.IPPROTO_TCP, 25) == KERNEL_UNSENT_SIZE_BYTES
        assert accepted.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        assert accepted.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)

asyncio.run(main())
"""


def test_the_kernel_buffer_is_limited_without_the_name_of_the_option() -> None:
    done = subprocess.run([sys.executable, "-c", SCRIPT], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
