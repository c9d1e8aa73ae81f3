"""How long scans, erasures and audits of millions of events take.

After a change to how files are written, delete `EVENTS/this` in the folder of `--data`.
"""
