"""Published applications, beside PostgreSQL."""
