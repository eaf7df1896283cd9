WITH batch (_id, _nonce) AS (SELECT * FROM unnest($1, $2))
DELETE FROM outpost_jobs WHERE ctid = ANY (ARRAY(
    SELECT (SELECT ctid FROM outpost_jobs WHERE id = _id AND nonce = _nonce FOR UPDATE) FROM batch
))
