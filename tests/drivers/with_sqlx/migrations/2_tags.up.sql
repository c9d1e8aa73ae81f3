ALTER TABLE accounts ADD COLUMN tags text[], ADD COLUMN photo bytea;
