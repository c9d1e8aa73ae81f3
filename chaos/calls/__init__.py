"""Random calls of the Python clients, with slips and a failing proxy, judged by the journal."""
