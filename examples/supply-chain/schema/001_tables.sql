CREATE TABLE lots (id STRING PRIMARY KEY, product STRING NOT NULL) WITH (write_once = TRUE);

CREATE TABLE inputs (
    lot STRING REFERENCES lots, source STRING REFERENCES lots, PRIMARY KEY (lot, source)
) WITH (write_once = TRUE);

CREATE TABLE customers (id STRING PRIMARY KEY, name STRING NOT NULL);

CREATE TABLE invoices (
    number INT PRIMARY KEY,
    day DATE NOT NULL,
    customer STRING NOT NULL REFERENCES customers,
    lot STRING NOT NULL REFERENCES lots,
    quantity INT NOT NULL CHECK (quantity > 0),
    price DECIMAL(12, 2) NOT NULL,
    total DECIMAL(18, 2) NOT NULL,
    CHECK (total = quantity * price)
) WITH (closed = TRUE, write_once = TRUE);

CREATE TABLE counters (last INT NOT NULL);

CREATE TABLE quarters (first_day DATE NOT NULL, last_day DATE NOT NULL) WITH (write_once = TRUE);
CREATE INDEX ON inputs (lot);
CREATE INDEX ON inputs (source);
CREATE INDEX ON invoices (lot);
CREATE INDEX ON invoices (customer);
CREATE INDEX ON invoices (day);
