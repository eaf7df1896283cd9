-- At a stricter isolation level, we would not see the work of a session that held the lock before us.
SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
-- Give up rather than queue for a lock indefinitely. This is long enough for autovacuum to get out of the way.
SET LOCAL lock_timeout = '3s';
-- Serializes migrations. The key is the ASCII encoding of `outpostm`, and running nodes never take this lock.
SELECT pg_advisory_xact_lock(8031453536740144237);
