"""What a steady writer notices of maintenance, and how soon a member comes back.

After a failed row, the benchmark continues on a fresh copy of the stores, and exits with 1.
"""
