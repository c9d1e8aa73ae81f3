CREATE TABLE patients (patient STRING NOT NULL, name STRING NOT NULL, born DATE);

CREATE TABLE findings (patient STRING NOT NULL, summary STRING NOT NULL);
