-- An external account stands for money outside, such as a bank. Only it may be negative.
CREATE TABLE account (
    name varchar(255) PRIMARY KEY,
    balance numeric(38, 2) NOT NULL,
    external boolean NOT NULL,
    CONSTRAINT no_overdraft CHECK (balance >= 0 OR external)
);

-- The key is the caller's reference, so a reference is booked once.
CREATE TABLE payment (
    reference varchar(255) PRIMARY KEY,
    payer varchar(255) NOT NULL REFERENCES account,
    payee varchar(255) NOT NULL REFERENCES account,
    amount numeric(38, 2) NOT NULL CHECK (amount > 0)
) WITH (write_once = true);

CREATE INDEX ON payment (payer);

INSERT INTO account VALUES ('bank', 0, true);
