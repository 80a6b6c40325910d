// PostgreSQL. The linker drops what a sink does not call, so only sinks that use it import it.
#include "mz_postgres.h"
#include "mz_text.h"

#include <string.h>

typedef struct { uint8_t is_some; mz_text value; } pg_optional;

// The cases of the contract's `postgres-error`.
enum { PG_DENIED, PG_REFUSED, PG_LOST, PG_OUTCOME_UNKNOWN, PG_LIMIT };

typedef struct {
  uint8_t tag;
  union {
    mz_text text;
    struct { mz_text code, message; pg_optional table, column, constraint; } refusal;
  } of;
} pg_failure;

// Results differ in layout by the alignment of their values.
typedef struct {
  uint8_t is_error;
  union {
    int32_t handle;
    struct { const mz_pg_outcome *items; size_t count; } outcomes;
    pg_failure error;
  } of;
} pg_result;

typedef struct {
  uint8_t is_error;
  union { mz_pg_outcome outcome; uint64_t rows; pg_failure error; } of;
} pg_wide_result;

#ifdef __wasm__
#define POSTGRES(function) \
  __attribute__((import_module("materialize:sink/postgres@0.1.0"), import_name(function)))
_Static_assert(sizeof(mz_pg_value) == 16 && sizeof(mz_pg_outcome) == 16, "the contract's layout");
_Static_assert(sizeof(pg_result) == 60 && sizeof(pg_wide_result) == 64, "the contract's layout");
#else
#define POSTGRES(function)
#endif

POSTGRES("run")
void mz_host_pg_run(const char *, size_t, const char *, size_t, const mz_pg_value *, size_t,
                    pg_wide_result *);
POSTGRES("begin") void mz_host_pg_begin(const char *, size_t, pg_result *);
POSTGRES("[method]transaction.run")
void mz_host_pg_run_all(int32_t, const mz_pg_statement *, size_t, pg_result *);
POSTGRES("[method]transaction.copy-in")
void mz_host_pg_copy_in(int32_t, const char *, size_t, pg_result *);
POSTGRES("[method]transaction.commit") void mz_host_pg_commit(int32_t, pg_result *);
POSTGRES("[resource-drop]transaction") void mz_host_pg_drop_transaction(int32_t);
POSTGRES("[method]copy-stream.write")
void mz_host_pg_copy_write(int32_t, const char *, size_t, pg_result *);
POSTGRES("[method]copy-stream.finish") void mz_host_pg_copy_finish(int32_t, pg_wide_result *);
POSTGRES("[resource-drop]copy-stream") void mz_host_pg_drop_copy(int32_t);

// Prefixes of the SQLSTATEs after which the same statement may succeed later.
static const char *const PG_TRANSIENT[] = {"08", "40", "53", "57", "55P03", "25006"};

enum { SQLSTATE_SIZE = 5, IDENTIFIER_SIZE = 63 };

static char sqlstate[SQLSTATE_SIZE + 1];

static mz_result pg_refused(mz_text state, mz_text message) {
  char code[sizeof "sqlstate-" + SQLSTATE_SIZE] = "sqlstate-";
  for (size_t i = 0; i < state.size && i < SQLSTATE_SIZE; i++) {
    char c = sqlstate[i] = state.data[i];
    code[sizeof "sqlstate-" - 1 + i] = c >= 'A' && c <= 'Z' ? (char)(c - 'A' + 'a') : c;
  }
  mz_kind kind = MZ_PERMANENT;
  for (size_t i = 0; i < sizeof PG_TRANSIENT / sizeof *PG_TRANSIENT; i++) {
    if (mz_starts_with(state, PG_TRANSIENT[i])) kind = MZ_RETRYABLE;
  }
  return mz_fail_with(kind, code, message);
}

static mz_result pg_check(bool is_error, const pg_failure *error) {
  memset(sqlstate, 0, sizeof sqlstate);
  if (!is_error) return NULL;
  switch (error->tag) {
    case PG_DENIED: return mz_fail_with(MZ_PERMANENT, "postgres-denied", error->of.text);
    case PG_REFUSED: return pg_refused(error->of.refusal.code, error->of.refusal.message);
    case PG_LOST: return mz_fail_with(MZ_RETRYABLE, "connection-lost", error->of.text);
    case PG_OUTCOME_UNKNOWN: return mz_fail_with(MZ_UNKNOWN, "outcome-unknown", error->of.text);
    case PG_LIMIT: return mz_fail_with(MZ_RETRYABLE, "postgres-limit", error->of.text);
    default: return mz_fail_with(MZ_PERMANENT, "invalid-statement", error->of.text);
  }
}

#define PG_CHECK(result) pg_check((result).is_error, &(result).of.error)

mz_text mz_pg_sqlstate(void) { return sqlstate[0] == 0 ? (mz_text){0} : mz_str(sqlstate); }

mz_pg_value mz_pg_null(void) { return (mz_pg_value){.type = MZ_PG_NULL}; }
mz_pg_value mz_pg_bool(bool value) { return (mz_pg_value){MZ_PG_BOOLEAN, {.boolean = value}}; }
mz_pg_value mz_pg_int(int64_t value) { return (mz_pg_value){MZ_PG_INT, {.integer = value}}; }
mz_pg_value mz_pg_float(double value) { return (mz_pg_value){MZ_PG_FLOAT, {.real = value}}; }

mz_pg_value mz_pg_text(mz_text value) {
  return (mz_pg_value){value.data == NULL ? MZ_PG_NULL : MZ_PG_TEXT, {.text = value}};
}

mz_pg_value mz_pg_bytes(mz_text value) {
  return (mz_pg_value){value.data == NULL ? MZ_PG_NULL : MZ_PG_BYTES, {.text = value}};
}

mz_pg_statement mz_pg_sql(const char *sql) { return (mz_pg_statement){mz_str(sql), NULL, 0}; }

mz_result mz_pg_run(const char *connection, mz_pg_statement statement, mz_pg_outcome *outcome) {
  pg_wide_result result;
  mz_begin_replies();
  mz_host_pg_run(connection, strlen(connection), statement.sql.data, statement.sql.size,
                 statement.params, statement.param_count, &result);
  mz_end_replies();
  MZ_TRY(PG_CHECK(result));
  if (outcome != NULL) *outcome = result.of.outcome;
  return NULL;
}

mz_result mz_pg_transact(const char *connection, mz_result (*body)(mz_pg_transaction, void *state),
                         void *state) {
  pg_result result;
  mz_host_pg_begin(connection, strlen(connection), &result);
  MZ_TRY(PG_CHECK(result));
  mz_pg_transaction transaction = {result.of.handle};
  mz_result error = body(transaction, state);
  if (error == NULL) {
    mz_host_pg_commit(transaction.handle, &result);
    error = PG_CHECK(result);
  }
  // This rolls back what is not committed.
  mz_host_pg_drop_transaction(transaction.handle);
  return error;
}

mz_result mz_pg_run_all(mz_pg_transaction transaction, const mz_pg_statement *statements,
                        size_t count, const mz_pg_outcome **outcomes) {
  pg_result result;
  mz_begin_replies();
  mz_host_pg_run_all(transaction.handle, statements, count, &result);
  mz_end_replies();
  MZ_TRY(PG_CHECK(result));
  if (outcomes != NULL) *outcomes = result.of.outcomes.items;
  return NULL;
}

mz_result mz_pg_copy_in(mz_pg_transaction transaction, const char *sql,
                        mz_result (*body)(mz_pg_copy, void *state), void *state, uint64_t *rows) {
  pg_result result;
  mz_host_pg_copy_in(transaction.handle, sql, strlen(sql), &result);
  MZ_TRY(PG_CHECK(result));
  mz_pg_copy copy = {result.of.handle};
  mz_result error = body(copy, state);
  if (error == NULL) {
    pg_wide_result finished;
    mz_host_pg_copy_finish(copy.handle, &finished);
    error = PG_CHECK(finished);
    if (error == NULL && rows != NULL) *rows = finished.of.rows;
  }
  mz_host_pg_drop_copy(copy.handle);
  return error;
}

mz_result mz_pg_copy_write(mz_pg_copy copy, mz_text data) {
  pg_result result;
  mz_host_pg_copy_write(copy.handle, data.data, data.size, &result);
  return PG_CHECK(result);
}

mz_result mz_pg_add_identifier(mz_buffer *buffer, mz_text name) {
  if (name.size > IDENTIFIER_SIZE) {
    return mz_fail(MZ_PERMANENT, "long-name", "PostgreSQL truncates names longer than 63 bytes");
  }
  mz_add(buffer, "\"");
  for (size_t i = 0; i < name.size; i++) {
    if (name.data[i] == '"') mz_add(buffer, "\"");
    mz_add_text(buffer, (mz_text){name.data + i, 1});
  }
  mz_add(buffer, "\"");
  return NULL;
}
