"""Accepts connections, bounds their number, and routes requests to cancel."""

from __future__ import annotations

import asyncio
import logging
import secrets
import socket
import ssl
from contextlib import AsyncExitStack

from pygwire import messages as pg

from stele.common.copies import warning_of_copies
from stele.gateway import limits
from stele.gateway.catalogue import Catalogue
from stele.gateway.channel import Channel, Disconnected
from stele.gateway.conversation import Conversation
from stele.gateway.errors import EXPECTED, INTERNAL, Fatal, Refusal, refusal_of
from stele.gateway.login import ClientOf, Logins, apply_parameters, ask_password, negotiate
from stele.gateway.memory import Account, Budget
from stele.gateway.metrics import Metrics
from stele.gateway.session import Session
from stele.gateway.settings import COSIGNED, Settings
from stele.runner.listening import BACKLOG, Address, TlsMissing, needs_tls
from stele.wire.postgres import OUTCOME_UNKNOWN

_logger = logging.getLogger("stele.gateway")


class Gateway:
    """The PostgreSQL server. `client_of` makes a Stele client with a connection's token."""

    def __init__(
        self,
        client_of: ClientOf,
        tls: ssl.SSLContext | None = None,
        *,
        has_policy: bool = False,
        connections_max: int = limits.CONNECTIONS_MAX_DEFAULT,
        commits_in_parts: bool = False,
        is_cosigned: bool = False,
    ) -> None:
        self._logins, self._tls, self._has_policy = Logins(client_of), tls, has_policy
        self._connections_max, self._commits_in_parts = connections_max, commits_in_parts
        self._catalogue, self._budget = Catalogue(), Budget()
        self._is_cosigned = is_cosigned
        self._needs_tls = True
        self._tasks: set[asyncio.Task[None]] = set()
        self._logging_in: dict[Channel, asyncio.Task[None]] = {}
        self._sessions: dict[bytes, Session] = {}
        """The open sessions, by their CancelRequest key."""
        self.metrics = Metrics()
        self.metrics.connections.set_function(lambda: len(self._sessions))
        self.metrics.connections_max.set(connections_max)

    async def listen(self, address: Address) -> asyncio.Server:
        """Open the listening sockets at `address`. Raises OSError and TlsMissing."""
        if isinstance(address, socket.socket):
            server = await asyncio.start_server(
                self._accept, sock=address, backlog=BACKLOG, start_serving=False
            )
        else:
            server = await asyncio.start_server(self._accept, *address, backlog=BACKLOG, start_serving=False)
        try:
            self._needs_tls = needs_tls(server.sockets, self._tls)
        except TlsMissing:
            server.close()
            raise
        await server.start_serving()
        return server

    async def serve(self, server: asyncio.Server) -> None:
        """Serve until cancelled, and then end all connections."""
        try:
            await asyncio.Event().wait()
        finally:
            server.close()
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)
            await self._catalogue.close()

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if len(self._logging_in) + len(self._sessions) >= self._connections_max + limits.LOGINS_MAX:
            oldest = next(iter(self._logging_in))
            self._logging_in.pop(oldest).cancel()
            self._refuse(oldest, self._too_many())
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        channel = Channel(reader, writer)
        task = self._logging_in[channel] = asyncio.create_task(self._connection(channel))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _connection(self, channel: Channel) -> None:
        session = None
        async with AsyncExitStack() as stack:
            stack.callback(self._logging_in.pop, channel, None)
            try:
                if (session := await self._log_in(channel, stack)) is not None:
                    async with session.locks.leasing():
                        await Conversation(channel, session, self._catalogue, self.metrics).run()
            except Disconnected:
                return
            except EXPECTED as error:
                self._refuse(channel, refusal_of(error), session)
            except asyncio.CancelledError:
                self._refuse(channel, Fatal("57P01", "the gateway is shutting down"), session)
                raise
            except Exception:
                _logger.exception("a connection failed")
                self._refuse(channel, Fatal(INTERNAL, "internal error; see the gateway's log"), session)
            finally:
                channel.close()

    def _refuse(self, channel: Channel, refusal: Refusal, session: Session | None = None) -> None:
        if channel.is_closed:
            return
        if session is not None and session.cancellation.is_committing:
            refusal = Fatal(OUTCOME_UNKNOWN, f"{refusal}; the transaction may have been committed")
        if session is not None:
            refusal = session.transactions.committed.explain(refusal)
        self.metrics.count_error(refusal.sqlstate)
        _logger.warning(
            "closing the connection of %s with %s: %.300r", channel.peer, refusal.sqlstate, str(refusal)
        )
        channel.send_error(refusal, "FATAL")
        channel.close()

    def _too_many(self) -> Fatal:
        return Fatal("53300", f"sorry, too many clients already: the limit is {self._connections_max}")

    async def _log_in(self, channel: Channel, stack: AsyncExitStack) -> Session | None:
        """Run the start-up handshake, and open a session. Returns None after a CancelRequest."""
        try:
            async with asyncio.timeout(limits.LOGIN_TIMEOUT_S):
                parameters = await negotiate(channel, self._tls)
            if isinstance(parameters, bytes):
                if (running := self._sessions.get(parameters)) is not None:
                    running.cancellation.cancel()
                return None
            if self._needs_tls and not channel.is_encrypted:
                raise Fatal("28000", "this gateway needs TLS: connect with sslmode=verify-full")
            token = None
            if await self._logins.needs_token():
                async with asyncio.timeout(limits.LOGIN_TIMEOUT_S):
                    token = await ask_password(channel)
        except TimeoutError:
            raise Fatal(
                "57014", f"the log-in was not complete after {limits.LOGIN_TIMEOUT_S:g} seconds"
            ) from None
        ledger, user = await self._logins.open(parameters, token, stack)
        if len(self._sessions) >= self._connections_max:
            raise self._too_many()
        channel.send(pg.AuthenticationOk())
        settings = Settings(user, has_policy=self._has_policy, commits_in_parts=self._commits_in_parts)
        if self._is_cosigned:
            settings.set(COSIGNED, "on")
        apply_parameters(parameters, settings)
        process_id, secret = 1 + secrets.randbelow((1 << 31) - 1), secrets.token_bytes(4)
        channel.send(pg.BackendKeyData(process_id, secret))
        memory = Account(self._budget)
        stack.callback(memory.close)
        session = Session(
            ledger, settings, process_id, memory, channel.send_error, has_token=token is not None
        )
        stack.enter_context(warning_of_copies(lambda text: session.notify("WARNING", "01000", text)))
        stack.push_async_callback(session.registry.close_portals)
        stack.push_async_callback(session.transactions.end, commit=False)
        key = process_id.to_bytes(4) + secret
        self._sessions[key] = session
        stack.callback(self._sessions.pop, key)
        del self._logging_in[channel]
        return session
