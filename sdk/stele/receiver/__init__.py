"""A receiver of logs over HTTP, which stores each record as a document of a write-once table."""
