"""Notices parts of a transaction that the program has called, but that never run."""

from __future__ import annotations

import warnings
from collections.abc import Awaitable, Coroutine, Iterator
from functools import cache, partial, update_wrapper
from inspect import isawaitable
from types import AsyncGeneratorType, CoroutineType, FrameType, GeneratorType, MethodType
from typing import Any, TypeVar

from stele.client.documents.open_transaction import Transaction
from stele.client.errors import Invalid

T = TypeVar("T")

_HOOK = "_warn_unawaited_coroutine"


class _Counted(partial[Any]):
    """A coroutine method that counts its calls until they start.

    It is a partial object, because `inspect.iscoroutinefunction` then still recognizes the method.
    """

    def __get__(self, transaction: Transaction | None, owner: type | None = None) -> Any:
        return self if transaction is None else MethodType(self, transaction)

    def __call__(self, transaction: Transaction, /, *args: Any, **kwargs: Any) -> Coroutine[Any, Any, Any]:
        async def call() -> Any:
            transaction.state.unstarted_calls -= 1
            return await getattr(Transaction, self.func.__name__)(transaction, *args, **kwargs)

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
    """Spoil a transaction when a coroutine that refers to it is dropped before it starts.

    After `credit(transaction)` without `await`, no method of the transaction is called. Only the function
    with which CPython warns of such a coroutine sees it. The warning is still issued.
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
    """Await the call of a function. Raises as `check_finished`."""
    if not isawaitable(call):
        check_finished(call, transaction)
    result = await call
    check_finished(result, transaction)
    return result


def check_finished(result: object, transaction: Transaction) -> None:
    """Raise Invalid if a function's result is code that would use the transaction after its commit."""
    if isinstance(result, CoroutineType) and transaction in _transactions_in(result.cr_frame):
        result.close()
        raise Invalid(f"the function returned {result.__qualname__}() without running it: await that call")
    if isinstance(result, GeneratorType | AsyncGeneratorType):
        frame = result.gi_frame if isinstance(result, GeneratorType) else result.ag_frame
        if transaction in _transactions_in(frame):
            raise Invalid("the function returned a generator, which would run too late: return a list")


def _transactions_in(frame: FrameType | None) -> Iterator[Transaction]:
    """The transactions among the variables of a frame, and among their members."""
    for value in () if frame is None else list(frame.f_locals.values()):
        # `isinstance` would run the code of lazy objects.
        yield from (each for each in (value, *_members(value)) if issubclass(type(each), Transaction))


def _members(value: Any) -> list[Any]:
    """The attributes of an object, or the values of `*args` and `**kwargs`."""
    if type(value) is tuple:
        return list(value)
    if type(value) is dict:
        return list(value.values())
    try:
        return list(object.__getattribute__(value, "__dict__").values())
    except AttributeError:
        return []
