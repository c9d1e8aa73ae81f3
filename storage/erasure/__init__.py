"""Erasure and retention: what must stay, and which rows can hold erased contents."""
