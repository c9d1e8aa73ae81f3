"""Calls to a PKCS#11 module, serialized and with a timeout.

A driver may block forever on a network or a card, and cannot be interrupted. Each call therefore runs in its
own thread, which is abandoned on timeout. Further calls fail immediately until it returns.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any, Final, TypeVar

from stele.hardware.errors import HardwareKeyError, KeyRefused, TokenUnavailable
from stele.hardware.uri import KeyUri

if TYPE_CHECKING:
    from pkcs11 import Session, Token

T = TypeVar("T")

CALL_TIMEOUT_S: Final = 5.0
"""Timeout for a signature, including the login."""

RETRY_S: Final = 1.0
"""After a failure, callers get the same error for this long, without contacting the token."""

_modules: dict[str, Module] = {}
_modules_lock = threading.Lock()


def module_of(uri: KeyUri) -> Module:
    """The module that a URI names. PKCS#11 allows only one instance per process."""
    with _modules_lock:
        return _modules.setdefault(uri.module_path, Module(uri.module_path))


class Module:
    """One PKCS#11 library, and its open sessions."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._library: Any = None
        self._sessions: dict[KeyUri, Session] = {}
        self._free = threading.Lock()
        self._is_late = False
        self._failed: dict[KeyUri, tuple[float, HardwareKeyError]] = {}
        self._refused_pins: set[tuple[KeyUri, str]] = set()

    def call(self, uri: KeyUri, work: Callable[[Session], T], *, writes: bool = False) -> T:
        """Call `work` with a session of the URI's token.

        Blocks for CALL_TIMEOUT_S at most. `writes` opens a session that can create objects. Raises
        TokenUnavailable and KeyRefused.
        """
        end_s = time.monotonic() + CALL_TIMEOUT_S
        if not self._free.acquire(timeout=0 if self._is_late else CALL_TIMEOUT_S):
            raise self._late(uri)
        answer: Future[T] = Future()

        def run() -> None:
            try:
                answer.set_result(self._work(uri, work, writes=writes))
            except BaseException as error:
                answer.set_exception(error)
            finally:
                self._is_late = False
                self._free.release()

        threading.Thread(target=run, name="pkcs11", daemon=True).start()
        try:
            return answer.result(max(0.0, end_s - time.monotonic()))
        except TimeoutError:
            self._is_late = True
            raise self._late(uri) from None

    def _late(self, uri: KeyUri) -> TokenUnavailable:
        return TokenUnavailable(
            f"{uri.shown} does not answer within {CALL_TIMEOUT_S:.0f} s; check the token and {self._path}. "
            "If the token works again and this error stays, a call hangs in the module: restart this process"
        )

    def _work(self, uri: KeyUri, work: Callable[[Session], T], *, writes: bool) -> T:
        from pkcs11 import PKCS11Error

        failed_s, failure = self._failed.get(uri, (0.0, None))
        if failure is not None and time.monotonic() - failed_s < RETRY_S:
            raise type(failure)(str(failure))
        if isinstance(failure, TokenUnavailable):
            # A module that has lost its token may report errors until it is reinitialized.
            self._begin_again()
        try:
            if uri in self._sessions and not writes:
                try:
                    return work(self._sessions[uri])
                except (PKCS11Error, KeyRefused):
                    # The token may have been removed and inserted again.
                    self._begin_again()
            done = work(self._session(uri, writes=writes))
            if writes:
                # Closing one session would log out all other sessions of the token.
                self._begin_again()
        except (PKCS11Error, HardwareKeyError) as error:
            known = error if isinstance(error, HardwareKeyError) else None
            failure = known or TokenUnavailable(f"{uri.shown}: {_reason(error)}")
            self._failed[uri] = time.monotonic(), failure
            raise failure from error
        self._failed.pop(uri, None)
        return done

    def _begin_again(self) -> None:
        """Reinitialize the module, because most detect a reinserted token only then.

        This ends the sessions of all tokens; they are reopened when needed.
        """
        from pkcs11 import PKCS11Error

        self._sessions.clear()
        if self._library is None:
            return
        try:
            self._library.reinitialize()
        except PKCS11Error:
            self._library = None  # The next call loads it again, and reports any error.

    def _session(self, uri: KeyUri, *, writes: bool) -> Session:
        """Open a PKCS#11 session and log in. Raises TokenUnavailable, KeyRefused and PKCS11Error."""
        from pkcs11 import PinExpired, PinIncorrect, PinInvalid, PinLenRange, PinLocked, UserAlreadyLoggedIn

        token = self._token(uri)
        pin = uri.pin()
        if pin is not None and (uri, pin) in self._refused_pins:
            # Do not retry: after a few wrong PINs, the token locks itself.
            raise KeyRefused(f"{uri.shown}: the token refused the PIN from pin-source; correct it")
        try:
            session = token.open(rw=writes, user_pin=pin)
        except UserAlreadyLoggedIn:
            # Another key has logged in to this token: PKCS#11 logins are per process, not per session.
            session = token.open(rw=writes)
        except (PinIncorrect, PinInvalid, PinLenRange, PinLocked, PinExpired) as error:
            if pin is not None:
                self._refused_pins.add((uri, pin))
            raise KeyRefused(f"{uri.shown}: {_reason(error)}; check the PIN that pin-source names") from error
        if not writes:
            self._sessions[uri] = session
        return session

    def _token(self, uri: KeyUri) -> Token:
        """Find the one token that the URI names. Raises TokenUnavailable, KeyRefused and PKCS11Error."""
        from pkcs11 import PKCS11Error

        try:
            found = self._matching(uri)
        except PKCS11Error:
            found = []  # The slot of another, removed token may fail until the module is reinitialized.
        if not found:
            # The token may have been inserted after the module was initialized.
            self._begin_again()
            found = self._matching(uri)
        if not found:
            raise TokenUnavailable(f"{uri.shown}: the token was not found; check that it is connected")
        if len(found) > 1:
            raise KeyRefused(f"{uri.shown}: {len(found)} tokens match; name one with serial=…")
        return found[0]

    def _matching(self, uri: KeyUri) -> list[Token]:
        """The tokens with the URI's label and serial number. Raises TokenUnavailable and PKCS11Error."""
        import pkcs11

        if self._library is None:
            try:
                self._library = pkcs11.lib(self._path)
            except RuntimeError as error:  # PKCS11Error is one, too.
                raise TokenUnavailable(
                    f"module-path: {self._path} cannot be loaded: {_reason(error)}"
                ) from error
        return [
            each
            for each in self._library.get_tokens(token_label=uri.token)
            if uri.serial is None or each.serial.decode("ascii", "replace").strip() == uri.serial
        ]


def _reason(error: Exception) -> str:
    """Describe an error. PKCS#11's errors seldom have a text, but their class names are meaningful."""
    return str(error) or type(error).__name__
