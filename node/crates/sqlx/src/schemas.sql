-- Creates a role for each module, and makes the privileges and policies match the modules' schemas.
--
-- `outpost.modules` is a JSON array with each module's name, role and schema, and the readers of its views.
DO $$
DECLARE
    _modules jsonb := current_setting('outpost.modules');
    _module record;
    _relation record;
    _view text;
    _policy name;
    _is_permissive boolean;
    _has_other_policies boolean;
    _has_row_security boolean;
BEGIN
    -- The first key is the ASCII encoding of `outm`.
    PERFORM pg_advisory_xact_lock(1869968493, 1);

    FOR _module IN SELECT * FROM jsonb_to_recordset(_modules) AS it(module text, role text, schema text, readers jsonb) LOOP
        -- The test of another database may be doing the same.
        BEGIN
            IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = _module.role::name) THEN
                EXECUTE format('CREATE ROLE %I', _module.role);
                EXECUTE format('GRANT %I TO CURRENT_USER', _module.role);
            END IF;
        EXCEPTION WHEN duplicate_object OR unique_violation THEN
            NULL;
        END;
        FOR _view IN SELECT reader ->> 0 FROM jsonb_array_elements(_module.readers) AS reader LOOP
            IF NOT EXISTS (
                SELECT FROM pg_class WHERE oid = to_regclass(format('%I.%I', _module.schema, _view)) AND relkind IN ('v', 'm')
            ) THEN
                RAISE 'module `%` publishes the view `%.%`, which its migrations do not create', _module.module, _module.schema, _view;
            END IF;
        END LOOP;
    END LOOP;

    FOR _relation IN
        SELECT pg_class.oid::regclass AS id, relname, relkind, nspname, owner.module AS owner, owner.readers
        FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
        LEFT JOIN jsonb_to_recordset(_modules) AS owner(module text, schema text, readers jsonb) ON owner.schema = nspname
        WHERE relkind IN ('r', 'p', 'v', 'm', 'S', 'f') AND pg_has_role(relowner, 'USAGE')
            AND nspname !~ '^pg_' AND nspname <> 'information_schema'
    LOOP
        FOR _module IN SELECT * FROM jsonb_to_recordset(_modules) AS it(module text, role text) LOOP
            IF NOT has_schema_privilege(_module.role, _relation.nspname, 'USAGE') THEN
                EXECUTE format('GRANT USAGE ON SCHEMA %I TO %I', _relation.nspname, _module.role);
            END IF;
            EXECUTE format('REVOKE ALL ON %s FROM %I', _relation.id, _module.role);
            IF _relation.owner IS NULL OR _relation.owner = _module.module THEN
                EXECUTE format('GRANT ALL ON %s TO %I', _relation.id, _module.role);
            ELSIF _relation.relkind IN ('r', 'p') THEN
                EXECUTE format('GRANT SELECT, INSERT, UPDATE, DELETE ON %s TO %I', _relation.id, _module.role);
            ELSIF EXISTS (
                SELECT FROM jsonb_array_elements(_relation.readers) AS reader
                WHERE reader ->> 0 = _relation.relname AND reader ->> 1 = _module.module
            ) THEN
                EXECUTE format('GRANT SELECT ON %s TO %I', _relation.id, _module.role);
            END IF;
        END LOOP;
        CONTINUE WHEN _relation.relkind NOT IN ('r', 'p');

        -- The policy is permissive only if it is the reason for the table's row security, so it never weakens another.
        SELECT polname, polpermissive INTO _policy, _is_permissive
        FROM pg_policy WHERE polrelid = _relation.id AND polname LIKE 'belongs to module %';
        _has_other_policies := EXISTS (SELECT FROM pg_policy WHERE polrelid = _relation.id AND polname <> _policy);
        CONTINUE WHEN _policy = 'belongs to module ' || _relation.owner AND NOT (_is_permissive AND _has_other_policies);
        IF _policy IS NOT NULL THEN
            EXECUTE format('DROP POLICY %I ON %s', _policy, _relation.id);
            IF _is_permissive AND NOT _has_other_policies THEN
                EXECUTE format('ALTER TABLE %s DISABLE ROW LEVEL SECURITY', _relation.id);
            END IF;
        END IF;
        CONTINUE WHEN _relation.owner IS NULL;
        SELECT relrowsecurity INTO _has_row_security FROM pg_class WHERE oid = _relation.id;
        EXECUTE format(
            'CREATE POLICY %I ON %s AS %s USING (%I.outpost_check_module(%L, %L))',
            'belongs to module ' || _relation.owner, _relation.id,
            CASE WHEN _has_row_security THEN 'RESTRICTIVE' ELSE 'PERMISSIVE' END,
            current_setting('outpost.store'), _relation.owner, _relation.nspname || '.' || _relation.relname
        );
        EXECUTE format('ALTER TABLE %s ENABLE ROW LEVEL SECURITY', _relation.id);
    END LOOP;
END
$$;
