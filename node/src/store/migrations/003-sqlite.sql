-- Replaces `outpost_writers`, to match the PostgreSQL schema.
CREATE TABLE outpost_positions (
    writer TEXT PRIMARY KEY,
    generation INTEGER NOT NULL,
    batch INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
INSERT INTO outpost_positions SELECT * FROM outpost_writers;

-- Every activation takes a new block of outbox sequence numbers, so it doesn't have to search for the highest in use.
CREATE TABLE outpost_activations (last_block INTEGER NOT NULL) STRICT;
INSERT INTO outpost_activations VALUES (0);
