"""A long, steady load on three full nodes, through maintenance, failovers and upgrades.

The soak fills three nodes of the previous release with a million documents. They have the settings of
`steled init`, with TLS and access control. For an hour, one client then puts 200 payments a second, each with
an idempotency key, into a declared table with a provable index. Another client verifies payments and the sums
of accounts under a trust policy. The clients have only the roles that they need on that table, and the
archiver has only `backup`. On two cores, the fill and the final verification add up to an hour.

In the first quarter, two nodes are upgraded and returned to the previous release, and then all are upgraded.
After that, an archiver runs, clients commit nested transactions and cascading deletes through a gateway, and
one node is never restarted. Every tenth put is then a verified write, whose receipt is verified offline.

The schedule in steps.py also has backups, erasures, expiry, migrations, a replaced member, a handover, killed
leaders and rehearsals. In the end, all nodes and the archiver are killed under load, and three new voters are
restored from the archive. A run continues after a failed step. It exits with 1 unless these conditions hold:

- Every step, put, receipt and verified read succeeded. No node ended by itself, or failed to stop cleanly.
- The journal has each acknowledged write once, and agrees with the checkpoints that were saved after each
  step. It lacks the erased and expired contents, and the rows that were rolled back to a savepoint.
- The archive has no gap. The restore lacks at most the last five seconds of acknowledged writes, and has each
  earlier write once. It has three voters within two minutes.
- Each cascade and each migration is in the journal once, and a cascade is in one block.
- In the cluster and in the restore, each account's proved count and sum match the journal's rows.
- No more than five seconds passed without an acknowledged write, nor thirty without a nested transaction.
- `fsck` finds no damage, and memory and threads stay within the bounds of the chaos tests.

The page has the longest pause and the slowest put until the second upgrade has ended, and those afterwards.
It lists the failures, and has charts of latency, memory, descriptors and disk. It also says whether each
resource levels off, which does not affect the exit code. After a failure, the stores and logs stay in
`var/soak-*`. The nightly workflow keeps the page as the artifact `soak`. The run also prints a summary, which
replaces the section "Soak test" of docs/concepts/performance.md at a release.
"""
