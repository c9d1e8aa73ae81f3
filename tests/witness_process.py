"""`stele witness` in a process of its own."""

import subprocess
from contextlib import contextmanager

from tests.forks import stele_command
from tests.ports import free_port


@contextmanager
def stele_witness(logs, data):
    """Witness the logs of a policy file. Yields the witness's verifier key and URL."""
    port = free_port()
    command = [*stele_command(), "witness", "--name", "witness.example/w1"]
    command += ["--logs", str(logs), "--data", str(data), "--port", str(port)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        try:
            key = process.stderr.readline().split()[2]
            assert "listening" in process.stderr.readline()
            yield key, f"http://127.0.0.1:{port}"
        finally:
            process.terminate()
