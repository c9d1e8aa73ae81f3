"""Imitate Windows or macOS in Python processes on Linux.

    subprocess.run(command, env=os.environ | imitating("macos", tmp_path))

Names and modules that the system lacks are removed, and calls that it refuses fail. `sys.platform` stays.
This file is also the `sitecustomize` of those processes, so it imports only the standard library.
"""

import asyncio
import ctypes
import errno
import os
import select
import selectors
import shutil
import signal
import socket
import stat
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

VARIABLE = "TEST_IMITATED_SYSTEM"

ONLY_LINUX = {
    os: "fdatasync posix_fadvise posix_fallocate POSIX_FADV_WILLNEED sched_getaffinity sched_setaffinity "
    "memfd_create pidfd_open eventfd pipe2 splice copy_file_range O_PATH O_TMPFILE O_DIRECT O_NOATIME",
    select: "POLLRDHUP epoll",
    signal: "pidfd_send_signal sigtimedwait sigwaitinfo",
    socket: "SO_PEERCRED TCP_USER_TIMEOUT TCP_KEEPIDLE TCP_CORK TCP_QUICKACK SOCK_CLOEXEC SOCK_NONBLOCK",
}
ONLY_UNIX = {
    os: "getuid geteuid getgid getegid getgroups chown fchown fchmod fork register_at_fork setsid killpg "
    "getpgrp tcgetpgrp nice setpriority sync statvfs fstatvfs fwalk pread pwrite readv writev lockf mkfifo "
    "set_blocking O_DIRECTORY O_NOFOLLOW O_CLOEXEC O_NONBLOCK",
    select: "poll",
    signal: "SIGHUP SIGPIPE SIGALRM SIGQUIT SIGUSR1 SIGUSR2 SIGWINCH SIGTSTP alarm setitimer pthread_sigmask",
    socket: "AF_UNIX SO_REUSEPORT",
    asyncio: "open_unix_connection start_unix_server",
}
UNIX_MODULES = ("fcntl", "grp", "pty", "pwd", "readline", "resource", "termios", "tty", "uvloop")


def imitating(system: str, folder: Path) -> dict[str, str]:
    """Variables with which Python and all its children imitate "windows" or "macos". Writes into `folder`."""
    assert system in ("windows", "macos")
    if sys.platform != "linux":
        return {}
    site = folder / "imitation"
    site.mkdir(exist_ok=True)
    shutil.copyfile(__file__, site / "sitecustomize.py")
    paths = filter(None, [str(site), os.environ.get("PYTHONPATH")])
    variables = {VARIABLE: system, "PYTHONPATH": os.pathsep.join(paths)}
    if system == "windows":
        variables |= {"PYTHONIOENCODING": "cp1252", "PYTHONWARNDEFAULTENCODING": "1"}
    return variables


def _remove(names_by_module):
    for module, names in names_by_module.items():
        for name in names.split():
            vars(module).pop(name, None)


def _refuse(owner, name, when, error, *details):
    """Make a function raise `error(*details)` if `when` is true of its positional arguments."""
    real = getattr(owner, name)

    def call(*arguments, **options):
        if when(*arguments):
            raise error(*details)
        return real(*arguments, **options)

    setattr(owner, name, call)


def _is_in_proc(path=None, *_):
    return str(path).startswith("/proc/")


def is_open(*paths):
    """Whether this process has one of the files open."""
    opened = set()
    for each in list(os.scandir("/proc/self/fd")):
        with suppress(FileNotFoundError):
            opened.add(os.readlink(each))
    return any(os.path.abspath(each) in opened for each in paths)


def _leave_linux():
    _remove(ONLY_LINUX)
    selectors.DefaultSelector = selectors.PollSelector
    _refuse(ctypes.CDLL, "__getitem__", lambda _, name: name in ("prctl", "memfd_create"), AttributeError)
    for owner, name in ((os, "stat"), (os, "listdir"), (Path, "open")):
        _refuse(owner, name, _is_in_proc, OSError, errno.ENOENT, "No such file or directory")

    # The pytest fixtures start nodes without PYTHONPATH.
    start = subprocess.Popen.__init__

    def start_imitating(*arguments, env=None, **options):
        start(*arguments, env=env and {"PYTHONPATH": os.path.dirname(__file__), **env}, **options)

    subprocess.Popen.__init__ = start_imitating


def _become_macos():
    import resource

    del resource.prlimit

    def is_refused(kind, limits):
        is_memory = kind in (resource.RLIMIT_AS, resource.RLIMIT_DATA)
        return is_memory or (kind == resource.RLIMIT_NOFILE and limits[0] > 10_240)

    def is_too_long(opened, address):
        return opened.family == socket.AF_UNIX and len(os.fsencode(address)) >= 104

    _refuse(resource, "setrlimit", is_refused, ValueError, "current limit exceeds maximum limit")
    _refuse(socket.socket, "bind", is_too_long, OSError, "AF_UNIX path too long")


def _become_windows():
    import fcntl

    def is_read_only(descriptor):
        return fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_ACCMODE == os.O_RDONLY

    def has_files(readers, writers, *_):
        descriptors = [each if isinstance(each, int) else each.fileno() for each in (*readers, *writers)]
        return not all(stat.S_ISSOCK(os.fstat(each).st_mode) for each in descriptors)

    pair, family = socket.socketpair, socket.AF_UNIX
    socket.socketpair = lambda: pair(family)
    _remove(ONLY_UNIX)
    sys.modules.update(dict.fromkeys(UNIX_MODULES))
    for name in ("replace", "rename", "unlink"):
        _refuse(os, name, _is_in_use, OSError, errno.EACCES, "The file is in use")
    _refuse(os, "fsync", is_read_only, OSError, errno.EBADF, "Bad file descriptor")
    _refuse(select, "select", has_files, OSError, errno.ENOTSOCK, "Not a socket")
    for name in ("add_signal_handler", "add_reader", "add_writer"):
        _refuse(asyncio.SelectorEventLoop, name, lambda *_: True, NotImplementedError)
    for stream in (sys.stdout, sys.stderr):
        stream.reconfigure(newline="\r\n")


def _is_in_use(*paths):
    """As `is_open`, but not for tempfile, which unlinks open files only on Unix."""
    return sys._getframe(2).f_globals["__name__"] != "tempfile" and is_open(*paths)


if __name__ == "sitecustomize" and VARIABLE in os.environ:
    _leave_linux()
    {"windows": _become_windows, "macos": _become_macos}[os.environ[VARIABLE]]()
