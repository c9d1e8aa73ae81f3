"""Converts the stores of earlier formats to the current one, and applies the entries left in their logs."""
