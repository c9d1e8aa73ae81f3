"""Erasure, expiry and retention: what must stay, and how contents leave the files."""
