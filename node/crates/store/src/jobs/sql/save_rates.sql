WITH batch (_key, _next_us) AS (SELECT * FROM unnest($1, $2))
INSERT INTO outpost_queue_keys (name, key, next_us, limits)
SELECT $3, _key, _next_us, '' FROM batch
WHERE (SELECT version FROM outpost_queues WHERE name = $3) = $4
ON CONFLICT (name, key) DO UPDATE SET next_us = excluded.next_us
