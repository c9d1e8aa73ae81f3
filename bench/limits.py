"""Every bound and default of the benchmarks, with its unit."""

from typing import Final

DOCUMENTS: Final = 1_000_000
DOCUMENTS_MIN: Final = 1_000
DOCUMENTS_MAX: Final = 50_000_000
SECONDS_A_MEASUREMENT: Final = 3.0
SECONDS_A_MEASUREMENT_MAX: Final = 600.0
WARM_UP_SHARE: Final = 0.25
"""A case first runs unmeasured for this share of its duration, to open connections and fill caches."""
ROUNDS: Final = 4
REPEATS_MAX: Final = 10_000
RATE_PER_S_MAX: Final = 5_000
CONNECTIONS: Final = 64
KEYS: Final = 20_000
"""Puts write this many keys in turn."""

REST_S: Final = 2.0
"""A system is idle if it uses little for so long. Stele's nodes start compactions after one idle second."""
REST_CORES_MAX: Final = 0.3
"""Of a cluster, because idle nodes of Stele scrub."""
SETTLED_CORES_MAX: Final = 0.1
"""Of one node."""
REST_PERIOD_S: Final = 0.25
REST_TIMEOUT_S: Final = 60.0
SETTLING_S_MAX: Final = 15.0
"""A measurement that may begin beside background work waits so long for its end."""

POLL_S: Final = 0.2
START_TIMEOUT_S: Final = 60.0
STOP_TIMEOUT_S: Final = 20.0
ANSWER_TIMEOUT_S: Final = 30.0
WAIT_S: Final = 900.0
"""The longest wait for a statement, a command or a node."""
WHOLE_STORE_WAIT_S: Final = 86_400.0
"""The same for a command that reads a whole store."""
RESPONSE_SIZE_BYTES_MAX: Final = 1 << 20
SAMPLES_MAX: Final = 20_000_000

BULK_CHUNK_LINES: Final = 200
"""Lines per write to a connection. Between writes, the generator waits for back-pressure."""
BULK_ATTEMPTS_MAX: Final = 20
BULK_RESUME_PAUSE_S: Final = 0.5
BULK_TIMEOUT_S: Final = 1800.0

COST_CASES: Final = {3: ((200, 1), (200, 16), (2_000, 16), (20_000, 16)), 5: ((200, 16),)}
"""By the number of nodes: the bytes of a document, and the connections."""
DISK_DOCUMENTS: Final = 100_000
DISK_CHUNK_DOCUMENTS: Final = 500
STANDBY_REST_S: Final = 0.5
STANDBY_SLOW_BYTES_PER_S: Final = 50_000

BANK_ACCOUNTS: Final = 1_000
BANK_CLIENTS: Final = 32
BANK_TRANSFERS_A_REQUEST: Final = 100

MIGRATIONS_ROWS: Final = 1_000_000

QUERIES_ROWS: Final = 200_000
QUERIES_ORDERS: Final = (30_000, 300_000)
QUERIES_SECONDS: Final = 1.25
QUERIES_WRITERS: Final = 16
QUERIES_RATE_PER_S: Final = 200.0
QUERIES_PGBENCH_CLIENTS: Final = 4
QUERIES_PGBENCH_PER_S: Final = 60

RECOVERY_PUTS: Final = 2_000_000
RECOVERY_INTERVAL_PUTS: Final = 120_000
"""At 200 writes a second, the shipped rehearsal finds this many new ones."""
RECOVERY_BATCH_WRITES: Final = 250
RECOVERY_CONNECTIONS: Final = 4

PROOFS_DOCUMENTS: Final = 200_000
PROOFS_SAMPLES: Final = 100

SCANS_POLL_S: Final = 0.1
SCANS_REPEAT_S: Final = 1.0
"""A query is repeated until its runs have taken this long."""
SCANS_REPEATS_MAX: Final = 5
SCANS_ERASURES: Final = 3
SCANS_EXPIRY_S: Final = 30.0

SIZE_DOCUMENTS: Final = 30_000_000
SIZE_DOCUMENTS_MAX: Final = 500_000_000
SIZE_SECONDS: Final = 40.0
SIZE_STREAM_DOCUMENTS: Final = 250_000
SIZE_BULK_SHARE: Final = 5
SIZE_BULK_MAX: Final = 1_000_000
"""The measured bulk load adds a fifth to the ledger, but at most this many documents."""
SIZE_OUTGROWN_RATIO: Final = 1.25
"""A ledger that exceeds a size by more than this factor no longer stands for that size."""
SIZE_KEEP_FREE_GB: Final = 15.0
SIZE_STEP_SIZE_BYTES: Final = 1_000_000_000
"""The space that is assumed for one stream or one round of overwrites, with logs and compactions."""
SIZE_READS: Final = 200
"""The reads of each kind in a round."""
SIZE_ROUNDS: Final = 5
SIZE_EVICTION_PERIOD_S: Final = 0.25
PAYMENTS_MIN: Final = 20_000
PAYMENTS_MANIFEST_FILES: Final = 5_000
"""A store of 20 GB has about so many files."""

MAINTENANCE_SECONDS: Final = 15.0
MAINTENANCE_RATE_SHARE: Final = 0.1
MAINTENANCE_WARM_UP_PUTS: Final = 50
MAINTENANCE_AWAY_S: Final = 75.0
MAINTENANCE_ERASURES_AN_ABSENCE: Final = 2.5
MAINTENANCE_LOG_RETAINED_MIB: Final = 8
MAINTENANCE_FILL_STREAM_DOCUMENTS: Final = 250_000
MAINTENANCE_STREAM_DOCUMENTS: Final = 25_000
MAINTENANCE_OUTGROW_DOCUMENTS: Final = 2_000
MAINTENANCE_WAIT_S: Final = 300.0
"""For each million documents, and at least."""

INTEGRATIONS_ROWS: Final = 100_000
SOURCE_TRANSACTIONS: Final = 20_000
GATEWAY_CONNECTIONS: Final = 16
LOGS_BATCH_RECORDS: Final = 500
LOGS_SENDERS: Final = 4
SINK_UPDATES: Final = 1_000

# Documents, seconds of a round, and rounds.
PEERS_QUICK: Final = (20_000, 1.0, 1)
PEERS_ETCD: Final = (1_000_000, 10.0, 4)
PEERS_IMMUDB: Final = (200_000, 1.0, 4)
PEERS_SINGLE_SHARE: Final = 1 / 3
"""The length of a round with one connection, as a share of the other rounds."""
PEERS_STREAMS: Final = 4
PEERS_BATCH_DOCUMENTS: Final = 2_560
PEERS_BATCH_TIMEOUT_S: Final = 90.0
PEERS_OTHERS_CORES_MAX: Final = 0.1
"""If the peer that is not being measured uses more, the report says so."""
ETCD_TRANSACTION_OPERATIONS: Final = 128
"""The maximum that etcd accepts (--max-txn-ops)."""
ETCD_QUOTA_BYTES: Final = 8 << 30
"""With its default of 2 GiB, etcd would refuse all writes after a few million documents."""

SOAK_PREVIOUS_RELEASE: Final = "2e750eca"
SOAK_MINUTES: Final = 60.0
SOAK_RATE_PER_S: Final = 200.0
SOAK_PUTS_MAX: Final = 4_000_000
"""The judge holds all puts in memory."""
SOAK_WAIT_S: Final = 600.0
SOAK_PAUSE_S_MAX: Final = 5.0
SOAK_VERIFIED_ONE_IN: Final = 10
SOAK_READ_PERIOD_S: Final = 0.2
SOAK_NESTED_PERIOD_S: Final = 0.2
SOAK_CASCADE_PERIOD_S: Final = 0.5
SOAK_RESTORE_S_MAX: Final = 120.0
SOAK_SAMPLE_PERIOD_S: Final = 1.0
SOAK_EXPIRING_SHARE: Final = 0.05
"""Further documents that expire, as a share of those that stay."""
SOAK_AWAY_SHARE: Final = 0.01
"""A killed leader is away for this share of the run."""
SOAK_LEVEL_GROWTH_MAX: Final = 0.1
