"""Receives and checks the snapshot of another node; start at `receiver.py`."""
