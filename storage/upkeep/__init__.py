"""A node's own work on its store: purging erased contents, and searching for expired documents."""
