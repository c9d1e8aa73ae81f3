"""The receiver of logs: JSON lines and OTLP over HTTP, stored as documents."""
