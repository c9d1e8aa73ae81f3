"""A process that imports Stele once, and forks for each request: `python template.py NAME SETUP`.

It runs as a script, so that PYTHONPATH can name the code of a release. It ends when its input closes.
"""

import asyncio
import atexit
import fcntl
import gc
import io
import marshal
import os
import pkgutil
import runpy
import selectors
import signal
import socket
import struct
import sys
import threading
import traceback
from contextlib import suppress
from functools import partial
from importlib import import_module
from importlib.util import find_spec

import launcher

REQUEST_SIZE_BYTES_MAX = 1 << 20
DESCRIPTORS_MAX = 64
WORKERS = {
    "node.service.query_workers": "node.query.worker",
    "node.api.edge.canonicalizer": "node.api.edge.canonical_process",
}
"""The modules of a node that start processes, and the module that each one starts."""


def import_commands(package):
    """Import each command of `stele.cli` or `node.cli`."""
    for each in pkgutil.iter_modules(import_module(package).__path__, f"{package}."):
        if not each.name.endswith("__main__"):
            import_module(each.name)


def import_node(name):
    """Import `steled`, and let its nodes fork their workers too."""
    import_commands("node.cli")
    app = import_module("node.app")
    if hasattr(app.Node, "_start_fronts"):
        import_module("node.fronts")
    # Each start would evaluate the same annotations. Older releases lack some of the names below.
    if hasattr(app, "work_out_structures"):
        app.work_out_structures("consensus", "node", "stele", "storage")
    for route in getattr(sys.modules.get("node.wiring"), "ROUTES", ()):
        getattr(route, "types", None)
    for starter, worker in WORKERS.items():
        if hasattr(sys.modules.get(starter), "module_command") and find_spec(worker):
            import_module(worker)
            sys.modules[starter].module_command = partial(_worker_command, name)


def _worker_command(name, module, *arguments):
    return [*launcher.command(name, module), *arguments]


class Server:
    """Forks for each connection, reports the fork's exit code, and kills it if the connection ends."""

    def __init__(self, name):
        self._name = name
        self._connections = {}
        """By process id."""
        self._listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._listener.bind(f"\0{name}")
        self._listener.listen(100)
        self._signals, self._wakeup = socket.socketpair()
        self._wakeup.setblocking(False)
        signal.set_wakeup_fd(self._wakeup.fileno(), warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        self._selector = selectors.PollSelector()
        for each in (self._listener, self._signals, sys.stdin):
            self._selector.register(each, selectors.EVENT_READ)

    def serve(self):
        while True:
            ready = {key.fileobj: key.data for key, _ in self._selector.select()}
            if sys.stdin in ready:
                break
            # First, so that a killed process cannot outlive the start of its successor.
            for connection, pid in ready.items():
                if pid is not None:
                    self._selector.unregister(connection)
                    os.kill(pid, signal.SIGKILL)
            if self._signals in ready:
                self._signals.recv(4096)
                self._reap()
            if self._listener in ready:
                self._accept()
        for pid in self._connections:
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)

    def _reap(self):
        while self._connections and (ended := os.waitpid(-1, os.WNOHANG))[0]:
            with self._connections.pop(ended[0]) as connection:
                if connection in self._selector.get_map():
                    self._selector.unregister(connection)
                with suppress(ConnectionError):  # The requester has ended.
                    connection.send(b"%d" % os.waitstatus_to_exitcode(ended[1]))

    def _accept(self):
        connection, _ = self._listener.accept()
        _, user, _ = struct.unpack("3i", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
        if user != os.geteuid():  # An abstract socket has no permissions.
            connection.close()
            return
        message, received, _, _ = socket.recv_fds(connection, REQUEST_SIZE_BYTES_MAX, DESCRIPTORS_MAX)
        if not message:  # The requester was killed.
            connection.close()
            return
        pid = os.fork()
        if pid == 0:
            code = 1
            try:
                self._leave()
                code = _run(self._name, connection, received, *marshal.loads(message))  # noqa: S302
            except BaseException:
                traceback.print_exc()
            finally:
                os._exit(code)
        for each in received:
            os.close(each)
        self._connections[pid] = connection
        self._selector.register(connection, selectors.EVENT_READ, pid)

    def _leave(self):
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        for each in (self._listener, self._signals, self._wakeup, *self._connections.values()):
            each.close()


def _run(name, connection, received, module, arguments, environment, numbers, umask, ignored):
    """Take on the state of the requester, run the module as Python would, and return its exit code."""
    if ignored is None:
        os.setsid()
    for number in ignored or ():
        signal.signal(number, signal.SIG_IGN)
    with connection:
        connection.send(b"%d" % os.getpid())
    os.environ.clear()
    os.environ.update(environment)
    if umask is not None:
        os.umask(umask)
    os.fchdir(received[0])
    os.close(received[0])
    _install_descriptors(dict(zip(numbers, received[1:], strict=True)))
    if (module, arguments[:1]) == ("node.cli.main", ["demo"]):
        asyncio.create_subprocess_exec = partial(_start_for_demo, name, asyncio.create_subprocess_exec)
    sys.argv = [module, *arguments]
    if not hasattr(sys.modules.get(module), "__path__"):
        sys.modules.pop(module, None)  # runpy warns of a module that was imported before.
    try:
        runpy.run_module(module, run_name="__main__", alter_sys=True)
        code = 0
    except SystemExit as end:
        code = end.code or 0
    if not isinstance(code, int):
        print(code, file=sys.stderr)
        code = 1
    # The rest of Python's exit would only free objects, and thereby copy all inherited pages.
    threading._shutdown()
    atexit._run_exitfuncs()
    for stream in (sys.stdout, sys.stderr):
        with suppress(BrokenPipeError):
            stream.flush()
    return code


def _install_descriptors(received):
    """Give the received descriptors their numbers, and open the standard streams again."""
    free = max(*received, *received.values()) + 1
    moved = {number: fcntl.fcntl(each, fcntl.F_DUPFD, free) for number, each in received.items()}
    for each in received.values():
        os.close(each)
    for number, each in moved.items():
        os.dup2(each, number)
        os.close(each)
    # A stream remembers whether its descriptor can seek.
    for number, (name, mode) in enumerate((("stdin", "rb"), ("stdout", "wb"), ("stderr", "wb"))):
        old = getattr(sys, name)
        buffering = 0 if isinstance(old.buffer, io.RawIOBase) else -1  # With PYTHONUNBUFFERED.
        file = open(number, mode, buffering, closefd=False)  # noqa: SIM115
        new = io.TextIOWrapper(file, old.encoding, old.errors, "\n", old.line_buffering, old.write_through)
        setattr(sys, name, new)
        setattr(sys, f"__{name}__", new)


async def _start_for_demo(name, start, *command, env, stdout, **options):
    """Fork the nodes of a demo. A launcher would not do, because tests signal the ids in the ready file."""
    if "serve" not in command:
        return await start(*command, env=env, stdout=stdout, **options)
    descriptors = {0: sys.stdin.fileno(), 1: stdout.fileno(), 2: stdout.fileno()}
    arguments = command[command.index("serve") :]
    return _NodeOfDemo(
        launcher.request(
            name, "node.cli.main", arguments, environment=env, folder=".", descriptors=descriptors
        )
    )


class _NodeOfDemo:
    """What the supervisor of a demo uses of `asyncio.subprocess.Process`."""

    def __init__(self, connection):
        self.pid, self.returncode = launcher.receive(connection), None
        self._connection, self._ended = connection, asyncio.Event()
        asyncio.get_running_loop().add_reader(connection.fileno(), self._read_end)

    def _read_end(self):
        asyncio.get_running_loop().remove_reader(self._connection.fileno())
        self.returncode = launcher.receive(self._connection)
        self._connection.close()
        self._ended.set()

    async def wait(self):
        await self._ended.wait()
        return self.returncode

    def terminate(self):
        self._send(signal.SIGTERM)

    def kill(self):
        self._send(signal.SIGKILL)

    def _send(self, number):
        with suppress(ProcessLookupError):  # It has ended, and its exit code is not read yet.
            os.kill(self.pid, number)


def _main(name, setup):
    del sys.path[0]  # As with -P.
    gc.disable()
    exec(setup, {"name": name, "import_commands": import_commands, "import_node": import_node})  # noqa: S102
    gc.freeze()
    gc.enable()
    assert threading.active_count() == 1, "a fork would lack the threads that an import has started"
    server = Server(name)
    print("ready", flush=True)
    server.serve()


if __name__ == "__main__":
    _main(*sys.argv[1:])
