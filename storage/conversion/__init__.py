"""Converts the stores of earlier formats to the current one."""
