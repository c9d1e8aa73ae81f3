-- An external account stands for money outside, such as a bank. Only it may be negative.
CREATE TABLE accounts (
    balance DECIMAL(38, 2) NOT NULL,
    external BOOL NOT NULL,
    last_posting INT NOT NULL,
    CONSTRAINT no_overdraft CHECK (balance >= 0 OR external = TRUE)
) WITH (closed = TRUE);

-- The key is the payment's reference, so a reference is used once.
CREATE TABLE entries (
    legs ARRAY<OBJECT<account STRING NOT NULL, amount DECIMAL(38, 2) NOT NULL> NOT NULL> NOT NULL,
    CONSTRAINT balanced CHECK (SUM(legs[*].amount) = 0 AND LENGTH(legs) >= 2)
) WITH (closed = TRUE, write_once = TRUE);

-- A line of a statement. An account's postings are numbered in commit order; times could tie.
CREATE TABLE postings (
    account STRING NOT NULL,
    number INT NOT NULL,
    reference STRING NOT NULL,
    amount DECIMAL(38, 2) NOT NULL,
    balance DECIMAL(38, 2) NOT NULL
) WITH (closed = TRUE, write_once = TRUE);

-- For statements and proved balances.
CREATE PROVABLE INDEX by_account ON postings (account, number) SUM (amount);
