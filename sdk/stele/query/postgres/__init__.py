"""PostgreSQL's dialect: a statement gives PostgreSQL's answer, or an error."""
