"""Bounds and timeouts of the gateway. Names end in their unit."""

from __future__ import annotations

CONNECTIONS_MAX_DEFAULT = 200
LOGINS_MAX = 128
"""Connections accepted beyond the limit, so that they can get an error or send a CancelRequest.

One more connection closes the oldest connection that is still logging in.
"""

LOGIN_TIMEOUT_S = 10.0
"""The time that a client has for its part of logging in, including the TLS handshake."""

LOGIN_MESSAGE_SIZE_BYTES_MAX = 16 << 10
MESSAGE_SIZE_BYTES_MAX = 4 << 20

STALL_TIMEOUT_S = 30.0
"""How long to wait for the rest of a partial message, or for a client to accept more output."""

QUERY_LENGTH_MAX = 1 << 20
QUERY_STATEMENTS_MAX = 10_000
PARAMETERS_MAX = 65_535
STATEMENTS_MAX = 1_000
PORTALS_MAX = 64
SAVEPOINTS_MAX = 1_000
SETTINGS_MAX = 100
SETTING_SIZE_BYTES_MAX = 1_024
HELD_SIZE_BYTES_MAX = 16 << 20
"""The size limit for the texts and parameters of a connection's prepared statements and portals."""

EARLY_ROWS_MEMORY_BYTES_MAX = 64 << 20
"""The memory limit for the encoded rows that one cursor or portal reads ahead."""

MEMORY_BYTES_MAX = 256 << 20
"""The budget of all connections together.

The rest of the Helm chart's 1 GiB is for the program, the catalogue and short-lived copies.
"""

RESERVED_MEMORY_BYTES = 512 << 10
"""A connection gets this much even if the others have used up the memory."""

SMALL_SIZE_BYTES = 1 << 10
"""Messages, unnamed statements and unnamed portals up to this size may exceed the memory budget.

A client can therefore always send ROLLBACK.
"""

COPY_ROW_SIZE_BYTES_MAX = 4 << 20
BATCH_LENGTH_MAX = 512 << 10
"""The limit of characters in one batch of rows. A node accepts requests of up to 2 MiB."""

COPY_ATOMIC_LENGTH_MAX = 4 << 20
"""The most characters of COPY FROM data that are assumed to fit in one transaction."""

SEND_SIZE_BYTES = 64 << 10
"""Output is sent when it reaches this size, or when the client waits for it."""
