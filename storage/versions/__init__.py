"""Earlier store formats and protocol versions, and the conversions between formats."""
