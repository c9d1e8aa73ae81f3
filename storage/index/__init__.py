"""Secondary indexes: documents in the order of some of their fields."""
