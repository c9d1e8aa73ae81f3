"""Results as rows, data frames and Arrow batches."""
