"""A whole cluster in one process, under a seeded scheduler with virtual time.

Most seeds include an upgrade. The simulation checks Raft's safety after every step, and compares outcomes
and indexes with a model. The model evaluates declarations and computes the roots of provable indexes
without the product's code.

Once the faults end, every member must catch up. In some seeds, a member is then away for long and installs
a snapshot slowly, while erasures go on and the leader changes. It must come back with at most one snapshot.
"""
