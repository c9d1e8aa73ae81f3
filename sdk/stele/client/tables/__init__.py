"""Tables, their indexes, and their retention."""
