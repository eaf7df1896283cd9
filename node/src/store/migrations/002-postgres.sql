-- Orders the outbox by stream (a sender and receiver key pair) instead of by method and sender key. Existing entries
-- keep their primary key, which preserves their order relative to other entries written before this migration.
ALTER TABLE outpost_outbox RENAME COLUMN method TO receiver;
ALTER TABLE outpost_outbox RENAME COLUMN key TO stream;
ALTER TABLE outpost_outbox ADD COLUMN method text COLLATE "C" NOT NULL DEFAULT '', ADD COLUMN key bytea NOT NULL DEFAULT '';
UPDATE outpost_outbox SET method = receiver, key = stream;
DROP FUNCTION IF EXISTS outpost_commit;
