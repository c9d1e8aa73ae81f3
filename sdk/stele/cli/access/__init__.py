"""Commands on who may do what: tokens, grants and approvals."""
