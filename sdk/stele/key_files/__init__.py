"""Private keys and certificates in files."""
