"""Run a module in a fork of a template: `python -IS launcher.py TEMPLATE MODULE ARGUMENT...`.

The fork gets the descriptors, folder, environment and umask of this process. This process forwards signals,
and ends as the fork does. If this process is killed, the template kills the fork.

This file imports only built-in modules, because its own start is the cost of each command.
"""

import _signal
import _socket
import marshal
import os
import sys

FORWARDED = (_signal.SIGINT, _signal.SIGTERM, _signal.SIGHUP, _signal.SIGQUIT)
_NUMBER_SIZE_BYTES = 16


def command(template, module):
    """A replacement for `[sys.executable, "-P", "-m", module]`."""
    return [sys.executable, "-IS", __file__, template, module]


def request(template, module, arguments, *, environment, folder, descriptors, umask=None, ignored=None):
    """Ask for a fork. Returns a connection that brings its process id, and then its exit code.

    `descriptors` maps the fork's numbers to those of this process. `ignored` lists the signals that the
    fork inherits as ignored; without the list, the fork starts a session of its own.
    """
    connection = _socket.socket(_socket.AF_UNIX, _socket.SOCK_SEQPACKET)
    opened = os.open(folder, os.O_PATH)
    try:
        connection.connect(f"\0{template}")
        message = (module, list(arguments), dict(environment), list(descriptors), umask, ignored)
        passed = b"".join([each.to_bytes(4, sys.byteorder) for each in (opened, *descriptors.values())])
        connection.sendmsg([marshal.dumps(message)], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, passed)])
    except OSError:
        connection.close()
        raise
    finally:
        os.close(opened)
    return connection


def receive(connection):
    return int(connection.recv(_NUMBER_SIZE_BYTES))


def _open_descriptors():
    listed = [int(each) for each in os.listdir("/proc/self/fd")]
    return [each for each in listed if os.path.lexists(f"/proc/self/fd/{each}")]  # The listing had one too.


def _forward(pid, number):
    try:
        os.kill(pid, number)
    except ProcessLookupError:
        return  # Its exit code is on the way.


def _start_python(module, arguments):
    os.execv(sys.executable, [sys.executable, "-P", "-m", module, *arguments])  # noqa: S606


def _main(template, module, *arguments):
    if "LD_PRELOAD" in os.environ:  # Only the loader can apply it.
        _start_python(module, arguments)
    descriptors, umask = _open_descriptors(), os.umask(0)
    os.umask(umask)
    ignored = [each for each in FORWARDED if _signal.getsignal(each) == _signal.SIG_IGN]
    _signal.pthread_sigmask(_signal.SIG_BLOCK, FORWARDED)  # Until the fork's id is known.
    try:
        connection = request(
            template,
            module,
            arguments,
            environment=os.environ,
            folder=".",
            descriptors={each: each for each in descriptors},
            umask=umask,
            ignored=ignored,
        )
    except ConnectionRefusedError:  # The template is in another network namespace.
        _signal.pthread_sigmask(_signal.SIG_UNBLOCK, FORWARDED)
        _start_python(module, arguments)
    pid = receive(connection)
    for number in FORWARDED:
        _signal.signal(number, lambda number, _: _forward(pid, number))
    _signal.pthread_sigmask(_signal.SIG_UNBLOCK, FORWARDED)
    for each in descriptors:
        if each != 2:  # A pipe must close when the fork closes it.
            os.close(each)
    code = receive(connection)
    if code < 0:
        if -code != _signal.SIGKILL:
            _signal.signal(-code, _signal.SIG_DFL)
        os.kill(os.getpid(), -code)
    os._exit(code)


if __name__ == "__main__":
    _main(*sys.argv[1:])
