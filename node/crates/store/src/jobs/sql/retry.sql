UPDATE outpost_jobs SET state = 'ready', due_ms = $2, since_ms = $2, holds_key = 0,
    history = CASE WHEN state = 'dead-letter' THEN $3 ELSE history END
WHERE id = ANY ($1) AND mark <> 1 AND state || '' IN ('scheduled', 'dead-letter')
RETURNING id
