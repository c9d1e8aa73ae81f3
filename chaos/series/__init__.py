"""Takes a series of periods through weeks under a set clock, and compares it with a model.

Each seed takes a daily series through several weeks, on one real node with a set clock. The seed chooses
among changed settings, new tables, holds, erasures, early deletions, restores, a full disk and killed
rotations. A model that shares no code with Stele checks these promises:

- No event is erased or deleted while a retention or hold covers it, and any other event can be erased.
- A rotation deletes every period that is due, also on a full disk, and deletes no period early.
- The events of a deleted period are in an export, and remain in an export after a restore.
- `stele period verify` passes unless an administrator has deleted a period.

The full disk and the killed rotation are simulated. The node is told that less than its reserve is free,
and a rotation ends with an exception before or after one of its requests. Grants, object stores and
encrypted exports are not covered. To add a step, write a function in `chaos/series/steps.py`, and give it a
weight at the end of the file.
"""
