"""Results, progress and questions on the terminal."""
