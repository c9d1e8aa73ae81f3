"""What a steady writer notices of maintenance, and how soon a member comes back."""
