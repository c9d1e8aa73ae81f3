"""How long a restore takes, and what its archive costs."""
