
DO $$ DECLARE _default name := current_schema(); BEGIN
-- `CREATE SCHEMA IF NOT EXISTS` would need the privilege to create a schema even if there is nothing to do.
IF to_regnamespace('"{schema}"') IS NULL THEN
    CREATE SCHEMA "{schema}";
    -- By default, a schema that is named after a role comes first in its search path.
    IF current_schema() <> _default AND EXISTS (SELECT FROM pg_tables WHERE schemaname = _default) THEN
        RAISE 'creating schema `{schema}` would make role `%` create its own tables there instead of in `%`; '
            'set `store.schema` to another name', current_user, _default;
    END IF;
END IF; END $$;
