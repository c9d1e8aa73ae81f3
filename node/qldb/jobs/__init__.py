"""Exports of journals to S3, and streams to Kinesis (docs/qldb/export.md)."""
