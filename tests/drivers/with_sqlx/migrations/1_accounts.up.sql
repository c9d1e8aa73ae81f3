CREATE TABLE accounts (id serial PRIMARY KEY, owner text NOT NULL, balance bigint NOT NULL CHECK (balance >= 0));
INSERT INTO accounts (owner, balance) VALUES ('Ada', 100), ('Zoë', 0);
