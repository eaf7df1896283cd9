-- Orders the outbox by stream, a pair of a sending and a receiving key, instead of by method and sending key. An existing entry
-- keeps its place in the primary key, so it stays in order with the entries that were saved before this migration.
ALTER TABLE outpost_outbox RENAME COLUMN method TO receiver;
ALTER TABLE outpost_outbox RENAME COLUMN key TO stream;
ALTER TABLE outpost_outbox ADD COLUMN method text COLLATE "C" NOT NULL DEFAULT '', ADD COLUMN key bytea NOT NULL DEFAULT '';
UPDATE outpost_outbox SET method = receiver, key = stream;
DROP FUNCTION IF EXISTS outpost_commit;
