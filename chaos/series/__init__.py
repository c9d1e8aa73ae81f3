"""Takes a series of periods through weeks under a set clock, and compares it with a model."""
