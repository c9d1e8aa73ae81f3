"""A long, steady load on three full nodes, through maintenance, failovers and upgrades."""
