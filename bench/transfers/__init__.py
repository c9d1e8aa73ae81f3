"""How many transfers between accounts fit into a second."""
