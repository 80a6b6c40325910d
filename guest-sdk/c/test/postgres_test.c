// The tests of PostgreSQL, which `sdk_test.c` includes.
#include "../mz_postgres.c"

// What the fake server was asked, one letter for each call.
static mz_buffer pg_calls;

// A statement's text is the SQLSTATE that refuses it, or the position of another `postgres-error`.
static pg_failure pg_failure_for(mz_text sql) {
  if (sql.size == 1) return (pg_failure){(uint8_t)number(sql), .of.text = given("why")};
  return (pg_failure){PG_REFUSED, .of.refusal = {.code = sql, .message = given("why")}};
}

void mz_host_pg_run(const char *connection, size_t size, const char *sql, size_t sql_size,
                    const mz_pg_value *params, size_t count, pg_wide_result *result) {
  CHECK(mz_same((mz_text){connection, size}, mz_str("main")) && params == NULL && count == 0);
  *result = (pg_wide_result){1, .of.error = pg_failure_for((mz_text){sql, sql_size})};
}

static void pg_succeed(const char *call, pg_result *result) {
  mz_add(&pg_calls, call);
  *result = (pg_result){.of.handle = 3};
}

void mz_host_pg_begin(const char *connection, size_t size, pg_result *result) {
  CHECK(mz_same((mz_text){connection, size}, mz_str("main")));
  pg_succeed("B", result);
}
void mz_host_pg_run_all(int32_t handle, const mz_pg_statement *statements, size_t count,
                        pg_result *result) {
  CHECK(handle == 3 && count == 1 && statements->params[0].type == MZ_PG_NULL);
  *result = (pg_result){1, .of.error = pg_failure_for(statements->sql)};
}
void mz_host_pg_copy_in(int32_t handle, const char *sql, size_t size, pg_result *result) {
  CHECK(handle == 3 && mz_same((mz_text){sql, size}, mz_str("COPY")));
  pg_succeed("(", result);
}
void mz_host_pg_copy_write(int32_t handle, const char *data, size_t size, pg_result *result) {
  CHECK(handle == 3 && mz_same((mz_text){data, size}, mz_str("1\n")));
  pg_succeed("w", result);
}
void mz_host_pg_copy_finish(int32_t handle, pg_wide_result *result) {
  mz_add(&pg_calls, handle == 3 ? "f" : "?");
  *result = (pg_wide_result){.of.rows = 1};
}
void mz_host_pg_commit(int32_t handle, pg_result *result) {
  pg_succeed(handle == 3 ? "C" : "?", result);
}
void mz_host_pg_drop_copy(int32_t handle) { mz_add(&pg_calls, handle == 3 ? ")" : "?"); }
void mz_host_pg_drop_transaction(int32_t handle) { mz_add(&pg_calls, handle == 3 ? "D" : "?"); }

static mz_result write_row(mz_pg_copy copy, void *fails) {
  MZ_TRY(mz_pg_copy_write(copy, mz_str("1\n")));
  return fails != NULL ? mz_fail(MZ_RETRYABLE, "source-lost", "why") : NULL;
}

static mz_result copy_row(mz_pg_transaction transaction, void *fails) {
  uint64_t rows = 0;
  MZ_TRY(mz_pg_copy_in(transaction, "COPY", write_row, fails, &rows));
  CHECK(rows == 1);
  return NULL;
}

static mz_result deadlock(mz_pg_transaction transaction, void *state) {
  (void)state;
  mz_pg_statement statement = MZ_PG_STATEMENT("40P01", mz_pg_text((mz_text){0}));
  return mz_pg_run_all(transaction, &statement, 1, NULL);
}

static void test_postgres_transactions(void) {
  CHECK(mz_pg_transact("main", copy_row, NULL) == NULL);
  CHECK(mz_pg_transact("main", copy_row, &pg_calls) != NULL);
  CHECK(mz_pg_transact("main", deadlock, NULL) != NULL);
  SAYS(mz_text_of(&pg_calls), "B(wf)CD" "B(w)D" "BD");
  SAYS(mz_pg_sqlstate(), "40P01");
  mz_clear(&pg_calls);
  CHECK(mz_pg_add_identifier(&pg_calls, mz_str("a\"b")) == NULL);
  SAYS(mz_text_of(&pg_calls), "\"a\"\"b\"");
  CHECK(mz_pg_add_identifier(&pg_calls, (mz_text){(char[64]){0}, 64}) != NULL);
  mz_free(&pg_calls);
}

static void test_postgres_errors(void) {
  const struct { const char *sql; mz_kind kind; const char *code; } cases[] = {
      {"40P01", MZ_RETRYABLE, "sqlstate-40p01"}, {"23505", MZ_PERMANENT, "sqlstate-23505"},
      {"0", MZ_PERMANENT, "postgres-denied"},    {"2", MZ_RETRYABLE, "connection-lost"},
      {"3", MZ_UNKNOWN, "outcome-unknown"},      {"4", MZ_RETRYABLE, "postgres-limit"},
      {"5", MZ_PERMANENT, "invalid-statement"},
  };
  for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
    mz_result error = mz_pg_run("main", mz_pg_sql(cases[i].sql), NULL);
    CHECK(error != NULL && error->error.kind == cases[i].kind);
    SAYS(error->error.of.failure.code, cases[i].code);
    SAYS(error->error.of.failure.message, "why");
  }
  CHECK(mz_pg_sqlstate().data == NULL);
}
