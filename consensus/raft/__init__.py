"""Raft as a pure core: no file, socket or clock of its own.

RaftCore in core.py is one member of a group. Messages, proposals and reads go in. Out come entries to persist
and messages to send, in a loop like that of etcd-io/raft around its `Ready`:

    core.receive(sender_id, message)        # as often as there is something
    core.propose(payload, completion)
    for outgoing in core.ready():           # once a turn of the event loop, and at `core.wake_at`
        send(outgoing)
        if core.written_size_bytes:         # entries, term and vote on their way to the disk
            log_store.sync()
            core.synced()

`ready` yields messages in steps, because they may leave at different points:

1. Only if there is something to store: a leader's new entries, while its own disk still writes them (thesis
   section 10.2.1). Sending promises nothing; the leader counts itself in step 3, after its own sync (F7).
2. Answers, once the term, vote, entries and chunks behind them are on disk (section 3.8). They do not wait
   for entries to be applied, so a follower that is busy applying still acknowledges.
3. Elections, commits, applied entries, and the messages about them.

One run of `ready` is a pass. Some passes are ticks, which also check timeouts, compaction and membership:

    the leader or the membership is changing        in every pass, and at least every `tick_s` (20 ms)
    entries are being replicated, or expected       every `tick_s`, and after 64 KiB of new entries
    heartbeats are missing
    the member is idle                              with each heartbeat

A member whose tick comes late was paused. It gets one heartbeat interval to read its messages before it
campaigns or steps down.

The sync of step 1 may run on a thread. Proposals and reads may come in meanwhile, but messages must wait:
their changes could not be told apart from the write in progress.

consensus/driver.py is this loop on asyncio, chaos/simulation/node.py the same on virtual time. Proposals
and reads complete through the `Completion` that came with them.

The state of thesis figure 3.1 is in state.py, as plain fields. Each rule has a file:

    roles.py                role, term and vote: PySyncObj's automaton
    election.py             pre-vote, votes, election timeouts                  sections 3.4, 9.6
    replication.py          the leader's side, with progress.py; commit         sections 3.5, 3.6, 6.2
    follower.py             the follower's side                                 section 3.5
    reads.py                linearizable reads, with and without leases         section 6.4
    transfer.py             leadership transfer                                 section 3.10
    membership_changes.py   one server at a time                                chapter 4
    compaction.py           which entries the log may delete                    chapter 5
    snapshot_streams.py     sending snapshots; snapshot_intake.py and
                            install.py receive and install them                 chapter 5

"Thesis" is Diego Ongaro, "Consensus: Bridging Theory and Practice", 2014. F1 to F12 are defects of
PySyncObj's own log and snapshots, which docs/internals/consensus.md lists; each is named at its rule.
"""
