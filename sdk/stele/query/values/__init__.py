"""Values: their types, order, arithmetic and functions."""
