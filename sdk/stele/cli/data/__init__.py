"""Commands that read and write documents."""
