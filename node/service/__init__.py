"""Writes, views, proofs and statements for every protocol. No module here knows HTTP requests."""
