WITH RECURSIVE c AS (
  SELECT c.* FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
  WHERE n.nspname = $1 AND c.relname = $2),
family (oids) AS (
  SELECT ARRAY(SELECT c.oid UNION SELECT relid::oid FROM pg_partition_tree(c.oid)
    UNION SELECT relid::oid FROM pg_partition_ancestors(c.oid)) FROM c),
tree (oid) AS (SELECT oid FROM c UNION SELECT relid::oid FROM c, pg_partition_tree(c.oid)),
heirs (is_chunk) AS (
  SELECT h.relnamespace::regnamespace::text = '_timescaledb_internal'
  FROM c JOIN pg_catalog.pg_inherits ON inhparent = c.oid JOIN pg_catalog.pg_class h ON h.oid = inhrelid),
actions AS (
  SELECT conname, conrelid, confrelid, confdeltype, confupdtype, conkey, confkey
  FROM pg_catalog.pg_constraint
  WHERE contype = 'f' AND (confdeltype IN ('c', 'n', 'd') OR confupdtype IN ('c', 'n', 'd'))),
cascades AS (
  SELECT f.* FROM actions f, family WHERE f.confrelid = ANY (family.oids)
  UNION SELECT f.* FROM actions f JOIN cascades p ON f.confrelid = p.conrelid
  WHERE p.confdeltype = 'c' AND f.confdeltype IN ('c', 'n', 'd')
    OR p.conkey && f.confkey AND f.confupdtype IN ('c', 'n', 'd')),
w (name, oids) AS (
  SELECT c.oid::regclass::text, (family.oids || ARRAY(SELECT conrelid FROM cascades))::text
  FROM c, family)
SELECT json_build_object(
  'oid', c.oid::bigint,
  'family', family.oids::bigint[],
  'watched', w.oids,
  'fingerprint', CASE WHEN has_schema_privilege(c.relnamespace, 'USAGE') THEN {FINGERPRINT} ELSE '' END,
  'cascades', ARRAY(
    SELECT json_build_object('name', conname, 'from', conrelid::bigint, 'to', confrelid::bigint)
    FROM cascades),
  'has_cascading_parent', EXISTS (SELECT FROM actions WHERE conrelid = ANY (family.oids) AND confdeltype = 'c'),
  'acting_parents', ARRAY(SELECT confrelid::bigint FROM actions WHERE conrelid = ANY (family.oids)),
  'files', (SELECT coalesce(json_object_agg(relname, relfilenode::bigint ORDER BY oid), '{}')
    FROM pg_catalog.pg_class WHERE oid IN (TABLE tree) AND relkind = 'r'),
  'primary_key', (
    SELECT json_build_array(conname, ARRAY(
      SELECT attname FROM pg_catalog.pg_attribute WHERE attrelid = c.oid AND attnum = ANY (conkey)))
    FROM pg_catalog.pg_constraint
    WHERE conrelid = c.oid AND (contype = 'p' OR contype = 'u' AND starts_with(conname::text, $3))
    ORDER BY contype LIMIT 1),
  'kind', c.relkind,
  'comment', obj_description(c.oid, 'pg_class'),
  'is_inherited', c.relkind = 'r' AND false IN (TABLE heirs),
  'has_chunks', true IN (TABLE heirs),
  'is_unlogged', c.relpersistence = 'u',
  'has_row_security', row_security_active(c.oid),
  'role', current_user,
  'is_owned', pg_has_role(c.relowner, 'USAGE'),
  'missing_privileges', ARRAY(
    SELECT p FROM unnest(ARRAY['SELECT', 'INSERT', 'UPDATE', 'DELETE']) p
    WHERE NOT has_table_privilege(c.oid, p)),
  'columns', ARRAY(
    SELECT json_build_object(
      'name', a.attname,
      'number', a.attnum,
      'type', (
        WITH RECURSIVE layers (oid, typmod, is_array, is_domain, depth) AS (
          SELECT a.atttypid, a.atttypmod, false, false, 0
          UNION ALL
          SELECT CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END,
            CASE typtype WHEN 'd' THEN typtypmod ELSE typmod END,
            is_array OR typtype <> 'd', is_domain OR typtype = 'd', depth + 1
          FROM layers JOIN pg_catalog.pg_type USING (oid)
          WHERE typtype = 'd' OR typinput = 'pg_catalog.array_in'::regproc)
        SELECT json_build_object(
          'name', typname, 'category', typcategory, 'is_array', is_array, 'is_domain', is_domain,
          'unmodified', format_type(oid, -1), 'modified', format_type(oid, typmod))
        FROM layers JOIN pg_catalog.pg_type USING (oid) ORDER BY depth DESC LIMIT 1),
      'full_type', format_type(a.atttypid, a.atttypmod),
      'comment', col_description(c.oid, a.attnum),
      'is_not_null', a.attnotnull,
      'is_checked', EXISTS (
        SELECT FROM tree JOIN pg_catalog.pg_attribute p ON p.attrelid = tree.oid
        WHERE p.attname = a.attname AND (p.attnotnull OR EXISTS (
          SELECT FROM pg_catalog.pg_constraint k
          WHERE k.conrelid = tree.oid AND k.contype = 'c' AND p.attnum = ANY (k.conkey)))),
      'has_check', c.relispartition OR EXISTS (
        SELECT FROM tree JOIN pg_catalog.pg_attribute p ON p.attrelid = tree.oid
        JOIN pg_catalog.pg_constraint k ON k.conrelid = tree.oid AND k.contype = 'c'
        WHERE p.attname = a.attname AND k.conkey && ARRAY[p.attnum, 0::int2]),
      'has_default', a.atthasdef OR a.attidentity <> '',
      'has_dynamic_default', a.attidentity <> '' OR EXISTS (
        SELECT FROM pg_catalog.pg_attrdef d
        WHERE d.adrelid = c.oid AND d.adnum = a.attnum AND (EXISTS (
          SELECT FROM pg_catalog.pg_depend p
          WHERE p.classid = 'pg_attrdef'::regclass AND p.objid = d.oid AND p.refobjid <> c.oid
            AND p.refclassid IN ('pg_class'::regclass, 'pg_proc'::regclass, 'pg_operator'::regclass))
          -- Built-in functions record no dependency, so only known forms count as harmless.
          -- Without the table's oid, pg_get_expr waits for no lock.
          OR CASE a.attgenerated WHEN '' THEN pg_get_expr(d.adbin, 0) !~ ALL (ARRAY[
            '^(true|false|[0-9.]+|''([^'']|'''')*''::[][[:alnum:]_ ."]+)$',
            '^(now|(clock|statement|transaction)_timestamp|gen_random_uuid|uuidv[47])[(][)]$',
            '^(CURRENT_DATE|CURRENT_TIMESTAMP|LOCALTIMESTAMP)([(][0-6][)])?$']) ELSE false END)),
      'is_always_identity', a.attidentity = 'a',
      'is_generated', a.attgenerated <> '',
      'is_exact', NOT EXISTS (
        SELECT FROM pg_catalog.pg_collation l
        WHERE l.oid = a.attcollation AND NOT l.collisdeterministic))
    FROM pg_catalog.pg_attribute a
    WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped ORDER BY a.attnum),
  'denied_sequences', ARRAY(
    SELECT json_build_array(d.adnum, s.oid::regclass::text) FROM pg_catalog.pg_attrdef d
    JOIN pg_catalog.pg_depend p ON p.classid = 'pg_attrdef'::regclass AND p.objid = d.oid
    JOIN pg_catalog.pg_class s ON p.refclassid = 'pg_class'::regclass AND s.oid = p.refobjid
    WHERE d.adrelid = c.oid
      AND CASE s.relkind WHEN 'S' THEN NOT has_sequence_privilege(s.oid, 'USAGE, UPDATE') END),
  'triggers', ARRAY(
    SELECT json_build_object(
      'name', tgname, 'is_before', bool_or(tgtype & 2 <> 0), 'is_before_insert', bool_or(tgtype & 6 = 6),
      'moves_rows', bool_or(tgtype & 6 = 6 AND prosrc ~*
        'insert[[:space:]]+into((?![[:<:]](return|then)[[:>:]]).)*return[[:space:]]+null'),
      'language', min(lanname::text), 'source', min(prosrc),
      'arguments', min(encode(tgargs, 'escape')))
    FROM pg_catalog.pg_trigger JOIN pg_catalog.pg_proc f ON f.oid = tgfoid
    JOIN pg_catalog.pg_language l ON l.oid = prolang
    WHERE tgrelid IN (TABLE tree) AND tgtype & 1 <> 0 AND tgtype & 20 <> 0 AND tgenabled <> 'D'
      -- The trigger of TimescaleDB never sees a row that is inserted in the normal way.
      AND NOT tgisinternal AND tgname <> 'ts_insert_blocker'
    GROUP BY tgname ORDER BY tgname),
  'write_rules', ARRAY(
    SELECT rulename FROM pg_catalog.pg_rewrite WHERE ev_class = c.oid AND ev_type IN ('2', '3')),
  'delete_rules', ARRAY(
    SELECT rulename FROM pg_catalog.pg_rewrite
    WHERE ev_class = c.oid AND ev_type = '4' AND is_instead AND ev_enabled <> 'D'),
  'allows_merge', current_setting('server_version_num')::int >= 150000 AND NOT c.relhasrules,
  'partition_columns', ARRAY(
    SELECT DISTINCT a.attname FROM pg_catalog.pg_partitioned_table p
    CROSS JOIN unnest(p.partattrs::int2[]) k (number)
    LEFT JOIN pg_catalog.pg_attribute a ON a.attrelid = p.partrelid AND a.attnum = k.number
    WHERE p.partrelid IN (TABLE tree)),
  'indexed_columns', ARRAY(
    SELECT to_json(ARRAY(
      SELECT attname FROM pg_catalog.pg_attribute WHERE attrelid = x.indrelid AND attnum = ANY (x.indkey)))
    FROM pg_catalog.pg_index x JOIN pg_catalog.pg_class i ON i.oid = x.indexrelid
    WHERE x.indrelid IN (TABLE tree) AND (x.indrelid = c.oid OR NOT i.relispartition)),
  'indexes', ARRAY(
    SELECT json_build_object(
      'columns', ARRAY(
        SELECT a.attname FROM pg_catalog.pg_attribute a
        WHERE a.attrelid = x.indrelid
          AND a.attnum = ANY ((x.indkey::int2[])[0:x.indnkeyatts - 1])
        ORDER BY array_position(x.indkey::int2[], a.attnum)),
      'computed_from', ARRAY(
        SELECT a.attname FROM pg_catalog.pg_depend d
        JOIN pg_catalog.pg_attribute a ON a.attrelid = d.refobjid AND a.attnum = d.refobjsubid
        WHERE d.classid = 'pg_class'::regclass AND d.objid = x.indexrelid AND d.refobjid = x.indrelid
          AND (x.indexprs IS NOT NULL OR x.indpred IS NOT NULL)),
      'name', (SELECT relname FROM pg_catalog.pg_class WHERE oid = x.indexrelid),
      'is_primary', x.indisprimary,
      'options', x.indoption::int2[],
      'has_default_order', (SELECT bool_and(opcdefault) FROM pg_catalog.pg_opclass WHERE oid = ANY (x.indclass)),
      'collations', ARRAY(
        SELECT json_build_array(a.attnum, k.id::regcollation::text)
        FROM unnest(x.indkey::int2[], x.indcollation::oid[]) k (number, id)
        JOIN pg_catalog.pg_attribute a ON a.attrelid = x.indrelid AND a.attnum = k.number
        WHERE k.id <> a.attcollation),
      'is_deferrable', NOT x.indimmediate,
      'sql', x.indexrelid::regclass::text,
      'is_on_partition', x.indrelid <> c.oid,
      'has_one_null', coalesce((to_jsonb(x) ->> 'indnullsnotdistinct')::boolean, false),
      'is_exact', NOT EXISTS (
        SELECT FROM pg_catalog.pg_collation l
        WHERE l.oid = ANY (x.indcollation::oid[]) AND NOT l.collisdeterministic),
      'is_plain', x.indisunique AND NOT x.indisexclusion AND x.indisvalid
        AND x.indpred IS NULL AND x.indexprs IS NULL)
    FROM pg_catalog.pg_index x
    WHERE x.indrelid IN (TABLE tree) AND (x.indisunique OR x.indisexclusion)),
  'partitions', ARRAY(
    SELECT json_build_object('oid', p.oid::bigint, 'name', relid::text,
      'bound', concat(parentrelid, ' ', pg_get_expr(p.relpartbound, p.oid)))
    FROM pg_partition_tree(c.oid) JOIN pg_catalog.pg_class p ON p.oid = relid WHERE level > 0),
  'references', ARRAY(
    SELECT json_build_object(
      'name', f.conname, 'schema', fn.nspname, 'table', fc.relname,
      'from', f.conrelid::bigint, 'is_deferrable', f.condeferrable,
      'is_indexed', EXISTS (SELECT FROM pg_catalog.pg_index
        WHERE indrelid = f.conrelid AND indkey[0] = ANY (f.conkey) AND indpred IS NULL AND indisvalid),
      'on_delete', f.confdeltype, 'on_update', f.confupdtype,
      'columns', k.columns, 'from_columns', k.from_columns, 'condition', k.condition)
    FROM pg_catalog.pg_constraint f
    JOIN pg_catalog.pg_class fc ON fc.oid = f.conrelid
    JOIN pg_catalog.pg_namespace fn ON fn.oid = fc.relnamespace
    CROSS JOIN LATERAL (
      SELECT array_agg(pa.attname), array_agg(fa.attname), string_agg(
        format('t.%I OPERATOR(%s.%s) c.%I', pa.attname, o.oprnamespace::regnamespace, o.oprname,
          fa.attname)
        || CASE WHEN pa.attcollation IN (0, fa.attcollation) THEN ''
           ELSE ' COLLATE ' || pa.attcollation::regcollation::text END, ' AND ')
      FROM unnest(f.confkey, f.conkey, f.conpfeqop) u (parent, child, equals)
      JOIN pg_catalog.pg_attribute pa ON pa.attrelid = f.confrelid AND pa.attnum = u.parent
      JOIN pg_catalog.pg_attribute fa ON fa.attrelid = f.conrelid AND fa.attnum = u.child
      JOIN pg_catalog.pg_operator o ON o.oid = u.equals) k (columns, from_columns, condition)
    WHERE f.confrelid = ANY (family.oids) AND f.contype = 'f' AND f.conparentid = 0
      AND coalesce((to_jsonb(f) ->> 'conenforced')::boolean, true)))::text
FROM c, family, w
