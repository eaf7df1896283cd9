-- Reads a range of an index over the rows of `_collection`. The result has the same form as that of `outpost_read_4`.
--
-- The `key` of such an entry is the ID of the entity's collections, followed by the row's position. The entries of a
-- deleted entity are returned without a value until they have been removed in the background.
CREATE FUNCTION outpost_read_rows_9(
    _instance text, _writer text, _generation bigint, _batch bigint,
    _module text, _name text, _definition text, _collection text,
    _from bytea, _to bytea, _is_descending boolean, _limit bigint, _max_bytes bigint
) RETURNS TABLE (_entry bytea, _owner bytea, _version bigint, _value text)
LANGUAGE plpgsql STABLE
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off
SET jit = off SET lock_timeout = '5s' SET row_security = off
AS $$
BEGIN
    PERFORM outpost_check_3(_instance, _writer, _generation, _batch);
    SELECT build INTO _entry FROM outpost_indexes WHERE module = _module AND name = _name AND definition = _definition;
    IF _entry IS NULL THEN
        RETURN;
    END IF;
    RETURN NEXT;

    -- The branch for the other direction is never executed.
    FOR _entry, _owner, _version, _value IN
        SELECT page.entry, owner.key, indexed_row.version, indexed_row.value FROM (
            (
                SELECT entry, key FROM outpost_index_entries
                WHERE NOT _is_descending AND module = _module AND name = _name AND entry >= _from AND entry < _to
                ORDER BY entry LIMIT _limit
            ) UNION ALL (
                SELECT entry, key FROM outpost_index_entries
                WHERE _is_descending AND module = _module AND name = _name AND entry >= _from AND entry < _to
                ORDER BY entry DESC LIMIT _limit
            )
        ) AS page LEFT JOIN LATERAL (
            SELECT id, key FROM outpost_collections WHERE id = substr(page.key, 1, 16) LIMIT 1
        ) AS owner ON true LEFT JOIN LATERAL (
            SELECT version, value FROM outpost_collection_rows
            WHERE owner.key IS NOT NULL AND id = owner.id AND name = _collection AND entry = substr(page.key, 17) LIMIT 1
        ) AS indexed_row ON true
    LOOP
        RETURN NEXT;
        _max_bytes := _max_bytes - octet_length(coalesce(_value, ''));
        EXIT WHEN _max_bytes < 0;
    END LOOP;
END
$$;
