CREATE TABLE accounts (
    name text PRIMARY KEY,
    balance bigint NOT NULL
);

CREATE TABLE entries (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    account text NOT NULL REFERENCES accounts,
    amount bigint NOT NULL
);
