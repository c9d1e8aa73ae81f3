"""Detect calls on a transaction that the application forgot to await.

A task that is waiting for something else when the function returns cannot be detected. It gets
TransactionCommitted. If nothing awaits the task, asyncio logs that error, at the latest when the task is
dropped.

To notice a helper that was never awaited, the client wraps the private function with which CPython warns of
it. Without that function, only the warning remains.
"""

from __future__ import annotations

import warnings
from collections.abc import Awaitable, Callable, Coroutine
from functools import cache, partial, update_wrapper
from gc import get_referents
from types import AsyncGeneratorType, CodeType, CoroutineType, FrameType, GeneratorType, MethodType
from typing import Any, TypeVar

from stele.client.documents.open_transaction import Transaction
from stele.client.errors import Invalid
from stele.query.syntax.tokens import may_change

T = TypeVar("T")

_HOOK = "_warn_unawaited_coroutine"
_LAZY = frozenset((CoroutineType, GeneratorType, AsyncGeneratorType))
_PROPERTIES = frozenset(("id", "read_seq", "committed"))
_CALLS = frozenset(("get", "put", "update", "delete", "scan", "query"))


class _Counted(partial[Any]):
    """Wraps an async method to count calls whose coroutine has not started, to detect a missing `await`.

    It is a partial object, because `inspect.iscoroutinefunction` then still recognizes the method.
    """

    def __get__(self, transaction: Transaction | None, owner: type | None = None) -> Any:
        return self if transaction is None else MethodType(self, transaction)

    def __call__(self, transaction: Transaction, /, *args: Any, **kwargs: Any) -> Coroutine[Any, Any, Any]:
        name = self.func.__name__
        method: Callable[..., Coroutine[Any, Any, Any]] = getattr(Transaction, name)
        if name == "query" and args and not may_change(args[0]):
            return method(transaction, *args, **kwargs)

        async def call() -> Any:
            transaction.state.unstarted_calls -= 1
            return await method(transaction, *args, **kwargs)

        transaction.state.unstarted_calls += 1
        call.__qualname__ = self.func.__qualname__
        return call()


def _counted(method: Any) -> Any:
    return update_wrapper(_Counted(method), method)


class WatchedTransaction(Transaction):
    """A Transaction that does not commit while one of its writes has not been awaited."""

    put = _counted(Transaction.put)
    update = _counted(Transaction.update)
    delete = _counted(Transaction.delete)
    query = _counted(Transaction.query)
    abort = _counted(Transaction.abort)


@cache
def watch_dropped_coroutines() -> None:
    """Install a hook that prevents a commit if a coroutine using the transaction is never awaited.

    If the application calls its own async function without `await`, the function never runs, so the
    transaction cannot notice. The hook therefore wraps CPython's "never awaited" warning, and still warns.
    """
    warn = getattr(warnings, _HOOK, None)
    if warn is None:
        return

    def spoil_and_warn(coroutine: CoroutineType[Any, Any, Any]) -> None:
        for transaction in _transactions_in(coroutine.cr_frame):
            transaction.state.note_unawaited(f"{coroutine.__qualname__}()")
        warn(coroutine)

    setattr(warnings, _HOOK, spoil_and_warn)


async def finished(call: Awaitable[T], transaction: Transaction) -> T:
    """Await a `transact` callback.

    Raises Invalid if its result would use the transaction after the commit.
    """
    if not hasattr(call, "__await__"):
        check_finished(call, transaction)
    result = await call
    check_finished(result, transaction)
    return result


def check_finished(result: object, transaction: Transaction) -> None:
    """Raise Invalid if a callback returned a coroutine or generator that still needs the transaction."""
    parts: list[Any] = get_referents(result) if type(result) in (tuple, list, dict) else [result]
    for part in [each for each in parts if type(each) in _LAZY]:
        if isinstance(part, CoroutineType):
            if transaction in _transactions_in(part.cr_frame):
                part.close()
                raise Invalid(
                    f"the function returned {part.__qualname__}() without running it: await that call"
                )
            continue
        frame = part.gi_frame if isinstance(part, GeneratorType) else part.ag_frame
        if frame and transaction in _transactions_in(frame) and not _only_formats(frame.f_code):
            raise Invalid("the function returned a generator, which would run too late: return a list")


def _only_formats(code: CodeType) -> bool:
    """Whether `code` is a generator expression that only reads transaction properties, such as `id`."""
    names = set(code.co_names)
    return code.co_name == "<genexpr>" and bool(names & _PROPERTIES) and not names & _CALLS


def _transactions_in(frame: FrameType | None) -> list[Transaction]:
    """The transactions among the variables of a frame, and among their attributes and elements."""
    values = [] if frame is None else list(frame.f_locals.values())
    members = get_referents(*[each for each in values if not callable(each)])
    attributes = get_referents(*[each for each in members if type(each) is dict])
    # `isinstance` would run the code of lazy objects.
    return [each for each in (*values, *members, *attributes) if issubclass(type(each), Transaction)]
