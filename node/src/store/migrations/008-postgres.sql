-- Counts up to `_limit` entries in a range of an index or, if `_key` is given, of that entity's collection. `_id` has
-- the same meaning as the first row of `outpost_read_4`.
CREATE FUNCTION outpost_count_8(
    _instance text, _writer text, _generation bigint, _batch bigint,
    _module text, _name text, _definition text, _key bytea,
    _from bytea, _to bytea, _limit bigint,
    OUT _id bytea, OUT _count bigint
)
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off
SET jit = off SET lock_timeout = '5s' SET row_security = off
AS $$
BEGIN
    PERFORM outpost_check_3(_instance, _writer, _generation, _batch);
    IF _key IS NULL THEN
        SELECT build INTO _id FROM outpost_indexes WHERE module = _module AND name = _name AND definition = _definition;
        SELECT count(*) INTO _count FROM (
            SELECT FROM outpost_index_entries
            WHERE _id IS NOT NULL AND module = _module AND name = _name AND entry >= _from AND entry < _to
            ORDER BY entry LIMIT _limit
        ) AS counted_entries;
    ELSE
        SELECT id INTO _id FROM outpost_collections WHERE module = _module AND key = _key;
        SELECT count(*) INTO _count FROM (
            SELECT FROM outpost_collection_rows WHERE id = _id AND name = _name AND entry >= _from AND entry < _to
            ORDER BY entry LIMIT _limit
        ) AS counted_rows;
    END IF;
END
$$;
