"""Runs a cluster of real processes in simulated availability zones and injects faults.

Without network namespaces, a run uses proxies, which cannot reorder or duplicate packets. If the test runs as
root, a simulated power cut loses all unsynced data. Without root, the cut loses only appended data, and
leaves the file `synced` up to date, outdated or torn.

Two runs with the same seed can differ in their timing and in the order of their faults.
"""
