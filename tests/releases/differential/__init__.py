"""Run generated statements on the last release and on this code, and account for every difference.

The test compares values, types, column order, error codes, the number of warnings, and what a write stores.
It uses no verification, access control, erasure or QLDB driver.
"""
