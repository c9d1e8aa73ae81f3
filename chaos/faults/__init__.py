"""Faults of real clusters. A fault counts only with evidence that it took effect.

Half of the faults hit the leader. One kind of membership change cuts off the clients, because writes can
hide errors in elections.

Nodes are also killed at the moments at which a backup or snapshot has temporary files.

A disk can also hang, or lose synced data. When a disk loses data, the test makes other nodes lag, so that
the damaged node and the lagging nodes form a majority. If the damaged node stops with status 70, it is
repaired by docs/runbooks/damage.md. Status 70 without injected damage fails the run.

The scenario `region-lost` cuts off a standby under load, kills all voters, and takes over with the commands
of docs/runbooks/region.md. Only the last acknowledged writes may be lost, and the new cluster must refuse
the old voters when they return. The run prints the number of lost writes, and the time until the first new
write.
"""
