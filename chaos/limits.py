"""Every bound of the laboratory, with its unit in its name."""

HTTP_PORT = 7400
RAFT_PORT = 7500
"""Every node has an address of its own, so all take the same ports."""

NODES_MAX = 9
ZONES_MAX = 9

READY_TIMEOUT_S = 120.0
STOP_TIMEOUT_S = 60.0
"""Deadlines allow for heavily loaded machines; nothing waits longer than it has to."""
POLL_S = 0.05

OPERATION_TIMEOUT_S = 5.0
"""After this time, a client gives up an operation; its outcome is unknown."""

COMMIT_TIMEOUTS_S = (0.5, 10.0)
"""Commit timeouts of nodes; a run takes one of them. With the first, many writes time out."""

CONVERGE_TIMEOUT_S = 180.0
"""How long healed nodes may take to form a whole cluster and, at the end, to have the same journal."""

ATTEMPT_TIMEOUT_S = 2.0
"""One attempt of an operation; the next one goes to another node."""

CLIENTS_MAX = 256

PROGRESS_PERIOD_S = 10.0
MINUTES_MAX = 24 * 60

OBSERVE_PERIOD_S = 0.2
OBSERVE_TIMEOUT_S = 0.7
"""How often each node is asked for its role, and when it counts as silent."""

ADMINISTRATION_TIMEOUT_S = 5.0
"""One request of a fault to the cluster's own API, such as a change of the membership."""

CHANGE_TIMEOUT_S = 120.0
"""Such a request with all retries, and the time in which a new member catches up."""

EFFECT_TIMEOUT_S = 120.0
"""How long a fault may take to have an effect, for example on nodes that are still starting."""

FAIL_STOP_S = 30.0
"""How long a node may take to end after its disk failed."""

SEARCH_TIMEOUT_S = 60.0
"""Time limit of the linearizability search, over all registers of a round."""

ROUND_S = 120.0
"""After this time, clients change to new documents. Each round is checked by itself."""

OPERATIONS_MAX = 3_000_000
"""About as many operations of a run can be checked in a quarter of an hour on two cores, and stored in two
gigabytes. Clients are slowed down to this total: 833 per second in a run of an hour."""

OPEN_PER_S = 20.0
OPEN_IN_FLIGHT_MAX = 64
"""The open loop's rate of new operations, which does not depend on answers, and its limit of operations in
flight."""

LOAD_LINES = 100
LOAD_PAUSE_S = 5.0
LOAD_TIMEOUT_S = 20.0
"""Lines of a bulk load, the pause after it, and the time after which it is given up."""

FILL_DOCUMENTS_MAX = 5_000_000
"""A disk image must hold a store, an older copy of the store and a snapshot at once."""
FILL_STREAM_DOCUMENTS = 100_000

LONG_PAUSE_S = 5.0
"""The verdict lists each longer time without an acknowledged write."""

LIST_ELEMENTS_MAX = 40
"""At this length, clients begin a new list, because each append rewrites the whole list."""

VERIFY_PERIOD_S = 0.2
CHECKPOINTS_HELD_MAX = 500_000
"""How often a verifying reader looks, and how many checkpoints it keeps."""

TRIAL_JUDGED_WITHIN_S = 300.0
"""A trial that is not judged by then is reported as such."""

ARCHIVER_RESTART_S = 0.5
"""The pause before an archiver that has exited starts again, and between two looks at its archive."""

REHEARSAL_POLL_S = 0.02
REHEARSAL_KILLED_WITHIN_S = 1.0
"""A rehearsal is killed at most so long after its first change of the kept copy."""

QUIET_TIMEOUT_S = 100.0
"""How long idle nodes may take to finish pending work. It exceeds their KEEPALIVE_TIMEOUT_S."""

SAMPLE_PERIOD_S = 1.0
"""How often descriptors and memory of the processes are sampled."""

REGION_LATENCY_S = 0.04
"""Latency between the voters and a standby, one way."""

REGION_LOAD_S_MAX = 30.0
"""The load before a region is lost. Its history is checked as a whole."""

ZONE_LATENCY_MS = 1.0
ZONE_LATENCY_MS_MAX = 200.0
"""Latency from one zone to another, one way; a millisecond is usual within a region."""
