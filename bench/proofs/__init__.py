"""What proved sums cost."""
