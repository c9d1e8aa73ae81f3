"""Every bound and default of the benchmarks, with its unit."""

from typing import Final

CONNECTIONS: Final = (1, 16, 64, 256)
CONNECTIONS_QUICK: Final = (1, 64)
SECONDS_A_MEASUREMENT: Final = 3.0
SECONDS_A_MEASUREMENT_MAX: Final = 600.0
ROUNDS: Final = 4
# A peer is idle when it uses less than this for so long; Stele's nodes start compactions after one idle
# second.
REST_CORES_MAX: Final = 0.3
"""Of each peer, because idle nodes of Stele scrub."""
REST_S: Final = 2.0
REST_PERIOD_S: Final = 0.25
REST_TIMEOUT_S: Final = 60.0
FILL_PERIOD_S: Final = 1.0

# Puts write this many keys in turn; gets read the same keys.
KEYS: Final = 20_000
BULK_STREAMS: Final = (1, 4)
BULK_DOCUMENTS: Final = 200_000
BULK_DOCUMENTS_QUICK: Final = 40_000
DOCUMENTS_MAX: Final = 50_000_000
# Lines per write to a connection; between writes the generator waits for back-pressure.
BULK_CHUNK_LINES: Final = 200
# The maximum that etcd accepts (--max-txn-ops).
ETCD_TRANSACTION_OPERATIONS: Final = 128
# With its default of 2 GiB, etcd would refuse all writes after a few million documents.
ETCD_QUOTA_BYTES: Final = 8 << 30

SUSTAINED_DOCUMENTS: Final = 1_000_000
SUSTAINED_SECONDS: Final = 60.0
SUSTAINED_SINGLE_SHARE: Final = 1 / 3
"""The length of a round with one connection, as a share of the other rounds."""
SUSTAINED_ROUNDS: Final = 3
SUSTAINED_CONNECTIONS: Final = 64
SUSTAINED_STREAMS: Final = 4
SUSTAINED_BATCH_DOCUMENTS: Final = 20 * ETCD_TRANSACTION_OPERATIONS
SUSTAINED_BATCH_TIMEOUT_S: Final = 90.0
SUSTAINED_SPARE_S: Final = 315.0
"""For the first load and all pauses between rounds. After a slow load, the pauses are shorter."""
SUSTAINED_OTHERS_CORES_MAX: Final = 0.1
"""If the peer that is not being measured uses more, the report says so."""
FOOTPRINT_REST_S: Final = 30.0
FOOTPRINT_RESTART_TIMEOUT_S: Final = 900.0

APPLICATION_DOCUMENTS: Final = 1_000_000
APPLICATION_SECONDS: Final = 15.0
APPLICATION_ROUNDS: Final = 3
APPLICATION_CALLERS: Final = 64
APPLICATION_ACCOUNTS: Final = 100_000

EVERYDAY_ROWS: Final = 200_000
EVERYDAY_ROWS_MIN: Final = 1_000
EVERYDAY_SECONDS: Final = 1.25
EVERYDAY_ROUNDS: Final = 4
EVERYDAY_WRITERS: Final = 16
EVERYDAY_RATE_PER_S: Final = 200.0
EVERYDAY_PGBENCH_CLIENTS: Final = 4
EVERYDAY_PGBENCH_PER_S: Final = 60

GROWTH_DOCUMENTS: Final = (1_000_000, 5_000_000, 10_000_000)
GROWTH_SECONDS: Final = 120.0
GROWTH_CONNECTIONS: Final = 64
GROWTH_STREAM_DOCUMENTS: Final = 250_000
GROWTH_DOCUMENTS_MAX: Final = 500_000_000
GROWTH_AGAINST_DOCUMENTS: Final = 10_000_000
GROWTH_BULK_SHARE: Final = 5
GROWTH_BULK_MAX: Final = 1_000_000
"""The measured bulk load adds a fifth to the ledger, but at most this many documents."""
GROWTH_OUTGROWN_RATIO: Final = 1.25
"""A ledger that exceeds a size by more than this factor no longer stands for that size."""
GROWTH_KEEP_FREE_GB: Final = 15.0
GROWTH_STEP_SIZE_BYTES: Final = 1_000_000_000
"""The space that is assumed for one stream or one round of overwrites, with logs and compactions."""

SIZE_DOCUMENTS: Final = 100_000_000
SIZE_SMALL_DOCUMENTS: Final = 1_000_000
SIZE_READS: Final = 200
"""The reads of each kind in a round."""
SIZE_ROUNDS: Final = 5
SIZE_EVICTION_PERIOD_S: Final = 0.25
SIZE_STEP_TIMEOUT_S: Final = 86_400.0
SIZE_MEMORY_BYTES_MAX: Final = 600_000_000

RESPONSE_SIZE_BYTES_MAX: Final = 1 << 20
SAMPLES_MAX: Final = 20_000_000
# A run is aborted if a connection gets no response for this long.
ANSWER_TIMEOUT_S: Final = 30.0
START_TIMEOUT_S: Final = 60.0
STOP_TIMEOUT_S: Final = 20.0
BULK_ATTEMPTS_MAX: Final = 20
BULK_RESUME_PAUSE_S: Final = 0.5
FILL_ATTEMPTS_MAX: Final = 200
BULK_TIMEOUT_S: Final = 1800.0

BACKUP_DOCUMENTS: Final = 1_000_000
COST_SIZES_BYTES: Final = (200, 2_000, 20_000, 200_000)
COST_NODES: Final = (1, 3, 5)
COST_CONNECTIONS: Final = (1, 16)
SECURITY_CONNECTIONS: Final = 64
SECURITY_ROUNDS: Final = 6
STANDBY_SECONDS: Final = 2.0
STANDBY_REST_S: Final = 0.5
STANDBY_ROUNDS: Final = 3
STANDBY_CONNECTIONS: Final = 64
STANDBY_SLOW_BYTES_PER_S: Final = 50_000
ARCHIVE_ROUNDS: Final = 6
ARCHIVE_CONNECTIONS: Final = 64
BACKUP_ROUNDS: Final = 3
BACKUP_SPEED_ROUNDS: Final = 5
BACKUP_SAMPLE_S: Final = 0.25
BACKUP_TIMEOUT_S: Final = 1800.0
QUERY_LOAD_DOCUMENTS: Final = 10_000
STATE_MAP_DOCUMENTS: Final = 1_000_000
STATE_MAP_CHUNK_DOCUMENTS: Final = 500
# Lines of the table, and number of keys whose proofs are created and verified.
STATE_MAP_LINES: Final = 10
STATE_MAP_PROOFS: Final = 10_000

DISK_DOCUMENTS: Final = 100_000
DISK_CHUNK_DOCUMENTS: Final = 500

DECLARED_ROUNDS: Final = 4
DECLARED_CONNECTIONS: Final = 64
DECLARED_DOCUMENTS: Final = 20_000

BANK_ACCOUNTS: Final = 1_000
BANK_CLIENTS: Final = 32
BANK_TRANSFERS_A_REQUEST: Final = 100
BANK_SECONDS: Final = 4.0
# Each case first runs unmeasured for this share of its duration, to open connections and fill caches.
BANK_WARM_UP_SHARE: Final = 0.25
BANK_NODE_MEMORY_BYTES_MAX: Final = 500 * 1000 * 1000
BANK_INSTALL_TIMEOUT_S: Final = 60.0
# With six rounds, three variants take their turns in every order.
BANK_ROUNDS: Final = 6
BANK_TURN_SECONDS: Final = 1.0

BALANCE_DOCUMENTS: Final = 1_000_000
BALANCE_DOCUMENTS_MIN: Final = 1_000
BALANCE_SAMPLES: Final = 100

EXPORT_ROWS: Final = 500_000
LARGE_LEDGER_EVENTS: Final = 1_000_000
LARGE_LEDGER_EVENTS_MIN: Final = 1_000
# The longest wait for a statement, a command or a node.
LARGE_LEDGER_WAIT_S: Final = 900.0
LARGE_LEDGER_POLL_S: Final = 0.1
LARGE_LEDGER_REST_CORES_MAX: Final = 0.1
# A query is repeated until its runs have taken this long.
LARGE_LEDGER_REPEAT_S: Final = 1.0
LARGE_LEDGER_REPEATS_MAX: Final = 5
LARGE_LEDGER_ERASURES: Final = 3
LARGE_LEDGER_EXPIRY_S: Final = 30.0
LARGE_LEDGER_PUTS_S: Final = 5.0
LARGE_LEDGER_SLICE_S: Final = 0.25
LARGE_LEDGER_REPLACE_CONNECTIONS: Final = 4

PAYMENTS_MIN: Final = 20_000
PAYMENTS_CHECK_WAIT_S: Final = 86_400.0
# A store of 20 GB has about so many files.
PAYMENTS_MANIFEST_FILES: Final = 5_000

MAINTENANCE_DOCUMENTS: Final = 1_000_000
MAINTENANCE_DOCUMENTS_MIN: Final = 1_000
MAINTENANCE_SECONDS: Final = 15.0
MAINTENANCE_RATE_SHARE: Final = 0.1
MAINTENANCE_RATE_PER_S_MAX: Final = 5_000
MAINTENANCE_WARM_UP_PUTS: Final = 50
MAINTENANCE_AWAY_S: Final = 75.0
MAINTENANCE_ERASURES_AN_ABSENCE: Final = 2.5
MAINTENANCE_LOG_RETAINED_MIB: Final = 8
MAINTENANCE_FILL_STREAM_DOCUMENTS: Final = 250_000
MAINTENANCE_STREAM_DOCUMENTS: Final = 25_000
MAINTENANCE_OUTGROW_DOCUMENTS: Final = 2_000
MAINTENANCE_WAIT_S: Final = 300.0
"""For each million documents, and at least."""
MAINTENANCE_POLL_S: Final = 0.2
MAINTENANCE_REST_S_MAX: Final = 15.0

MOVE_DOCUMENTS: Final = 100_000

SINK_DOCUMENTS: Final = 3_000_000
SINK_UPDATES: Final = 1_000
SINK_CONNECTIONS: Final = 64
SINK_ROUNDS: Final = 4
SINK_MEMORY_BYTES_MAX: Final = 500_000_000
SINK_START_S: Final = 2.0

SOURCE_ROWS: Final = 1_000_000
SOURCE_ROWS_MIN: Final = 2_000
SOURCE_TRANSACTIONS: Final = 20_000
SOURCE_COPY_RATIO_MIN: Final = 0.7
SOURCE_BACKLOG_RATIO_MIN: Final = 0.6
SOURCE_SMALL_TABLE_ROWS: Final = 100
SOURCE_SCHEMA_CHANGE_RATIO_MAX: Final = 2
SOURCE_MEMORY_BYTES_MAX: Final = 300_000_000

LOGS_RECORDS: Final = 300_000
LOGS_BATCH_RECORDS: Final = 500
LOGS_SENDERS: Final = 4
LOGS_RATIO_MIN: Final = 0.5
LOGS_MEMORY_BYTES_MAX: Final = 200_000_000
LOGS_LARGEST_MEMORY_BYTES_MAX: Final = 300_000_000

GATEWAY_ROWS: Final = 1_000_000
GATEWAY_CONNECTIONS: Final = (1, 16)
GATEWAY_RATIO_MIN: Final = 0.6
GATEWAY_COPY_RATIO_MIN: Final = 0.7
GATEWAY_MEMORY_BYTES_MAX: Final = 200_000_000

TRACE_LOTS: Final = 1_000_000
TRACE_FOUND: Final = 1_000
TRACE_ROUNDS: Final = 7

INSTRUCTIONS_TURN_ITERATIONS: Final = 12
INSTRUCTIONS_WARM_UP_ROUNDS: Final = 3
INSTRUCTIONS_PAUSE_S: Final = 0.002
INSTRUCTIONS_TIMEOUT_S: Final = 900.0
INSTRUCTIONS_STEP_TIMEOUT_S: Final = 120.0

SOAK_PREVIOUS_RELEASE: Final = "c50c2554"
SOAK_MINUTES: Final = 60.0
SOAK_RATE_PER_S: Final = 200.0
SOAK_PUTS_MAX: Final = 4_000_000
"""The judge holds all puts in memory."""
SOAK_WAIT_S: Final = 600.0
SOAK_COMMAND_TIMEOUT_S: Final = 3600.0
SOAK_PAUSE_S_MAX: Final = 5.0
SOAK_READ_PERIOD_S: Final = 0.2
SOAK_SAMPLE_PERIOD_S: Final = 1.0
SOAK_EXPIRING_SHARE: Final = 0.05
"""Further documents that expire, as a share of those that stay."""
SOAK_AWAY_SHARE: Final = 0.01
"""A killed leader is away for this share of the run."""
SOAK_LEVEL_GROWTH_MAX: Final = 0.1
