"""A ledger's journal: blocks, checkpoints, exports and change streams."""
