"""Valid and forged inputs that the verifiers in Python and TypeScript must judge alike."""
