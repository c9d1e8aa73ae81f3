-- no-transaction
CREATE UNIQUE INDEX CONCURRENTLY by_owner ON accounts (owner);
