"""The entries and the child process of test_same_bytes.py."""
