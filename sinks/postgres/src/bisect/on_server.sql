DO $$
DECLARE
  request record;
  {DECLARE_COLUMNS}
  -- The block must end well within a statement timeout.
  deadline timestamptz := clock_timestamp() + least(interval '500 ms',
    nullif(current_setting('statement_timeout')::interval, '0') / 4);
  done int;
  size int;
  window_start int := 0;
  window_size int := 0;
  low int;
  high int;
  command text;
  affected bigint;
  has_skipped boolean := false;
  code text;
  message text;
  refusing_table text;
  refusing_column text;
  refusing_constraint text;
  row_values text[];
  signature text;
  cause int;
  refused json[] := '{}';
  status text := 'running';
BEGIN
  SELECT * INTO request FROM json_to_record(current_setting('mz_wasm_sink.request')::json) AS r (
    total int, done int, size int, statements text[], counts_rows boolean, probes text[],
    fatal_classes text[], signatures text[]);
  done := request.done;
  size := request.size;
  WHILE done < request.total LOOP
    size := least(size, request.total - done);
    -- A slice takes time in proportion to its whole array, so parts are cut from a smaller window.
    IF done + size > window_start + window_size OR window_size > 4 * greatest(size, 250) THEN
      window_start := done;
      window_size := 2 * greatest(size, 250);
      {FILL_WINDOWS}
    END IF;
    low := done - window_start + 1;
    high := low + size - 1;
    BEGIN
      FOREACH command IN ARRAY request.statements LOOP
        EXECUTE command USING {PARTS};
      END LOOP;
      GET DIAGNOSTICS affected = ROW_COUNT;
      has_skipped := request.counts_rows AND affected < size;
      IF has_skipped THEN
        RAISE EXCEPTION 'undo this part';
      END IF;
      done := done + size;
      size := size * 2;
    EXCEPTION WHEN OTHERS OR assert_failure THEN
      GET STACKED DIAGNOSTICS code = RETURNED_SQLSTATE, message = MESSAGE_TEXT, refusing_table = TABLE_NAME,
        refusing_column = COLUMN_NAME, refusing_constraint = CONSTRAINT_NAME;
      IF has_skipped THEN
        status := 'skipped';
        EXIT;
      ELSIF left(code, 2) = ANY (request.fatal_classes) THEN
        RAISE;
      ELSIF size > 1 THEN
        size := size / 2;
      ELSE
        signature := ROW(code, refusing_table, refusing_column, refusing_constraint, CASE
          WHEN code LIKE '22%' THEN regexp_replace(message, '".*"', '')
          WHEN code LIKE '27%' OR code LIKE '54%' THEN message END)::text;
        IF code LIKE '22%' OR code LIKE '23%' AND refusing_table = '' THEN
          row_values := ARRAY[{VALUES}];
          FOR place IN 1 .. cardinality(row_values) LOOP
            CONTINUE WHEN request.probes[place] IS NULL;
            BEGIN
              EXECUTE request.probes[place] USING row_values[place];
            EXCEPTION WHEN OTHERS THEN
              signature := concat(signature, ROW(place, SQLSTATE));
            END;
          END LOOP;
        END IF;
        cause := array_position(request.signatures, signature);
        IF cause IS NULL THEN
          status := 'unknown';
          EXIT;
        END IF;
        refused := refused || json_build_array(done, cause - 1);
        done := done + 1;
      END IF;
    END;
    EXIT WHEN clock_timestamp() > deadline;
  END LOOP;
  PERFORM set_config('mz_wasm_sink.response', json_build_object(
    'done', done, 'size', size, 'refused', refused, 'status', status, 'signature', signature)::text, true);
END $$
