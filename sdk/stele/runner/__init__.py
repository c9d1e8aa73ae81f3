"""What sinks and sources share: retries and metrics."""
