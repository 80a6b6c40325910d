// PostgreSQL, over connections that the operator has named in the configuration. The world must
// import `materialize:sink/postgres@0.1.0`.
//
// Outcomes stay until the next statements or Redis commands have been run, so their values can be
// parameters of those. Strings must be UTF-8.
//
// When the server refuses a statement, the error's code is `sqlstate-...`. It is retryable after a
// deadlock, a serialization failure or a restart, and otherwise permanent.
#ifndef MZ_POSTGRES_H
#define MZ_POSTGRES_H

#include "mz_sink.h"

#ifdef __cplusplus
extern "C" {
#endif

// The type of a value. The comment says which field of `of` has it.
typedef enum {
  MZ_PG_NULL,
  MZ_PG_BOOLEAN,  // boolean
  MZ_PG_INT,      // integer
  MZ_PG_FLOAT,    // real
  MZ_PG_TEXT,     // text
  MZ_PG_BYTES,    // text
} mz_pg_type;

// A parameter, or a value of a result. A text parameter fits every SQL type, such as `2026-01-31`
// for a date. Cast result columns of other types than these, and json, to text.
typedef struct {
  uint8_t type;  // a mz_pg_type
  union { bool boolean; int64_t integer; double real; mz_text text; } of;
} mz_pg_value;

mz_pg_value mz_pg_null(void);
mz_pg_value mz_pg_bool(bool value);
mz_pg_value mz_pg_int(int64_t value);
mz_pg_value mz_pg_float(double value);
// An absent text is NULL.
mz_pg_value mz_pg_text(mz_text value);
mz_pg_value mz_pg_bytes(mz_text value);

// `$1` in `sql` stands for the first parameter.
typedef struct { mz_text sql; const mz_pg_value *params; size_t param_count; } mz_pg_statement;

// A statement without parameters.
mz_pg_statement mz_pg_sql(const char *sql);

#ifndef __cplusplus
// A statement that lives until the end of the block: `MZ_PG_STATEMENT("SELECT $1", mz_pg_int(1))`.
#define MZ_PG_STATEMENT(sql, ...)                              \
  ((mz_pg_statement){mz_str(sql), (mz_pg_value[]){__VA_ARGS__}, \
                     sizeof((mz_pg_value[]){__VA_ARGS__}) / sizeof(mz_pg_value)})
#endif

typedef struct { const mz_pg_value *values; size_t count; } mz_pg_row;

typedef struct {
  uint64_t affected;  // rows that were inserted, updated, deleted or selected
  const mz_pg_row *rows;
  size_t row_count;
} mz_pg_outcome;

// Runs one statement outside of a transaction. `outcome` may be NULL.
mz_result mz_pg_run(const char *connection, mz_pg_statement statement, mz_pg_outcome *outcome);

typedef struct { int32_t handle; } mz_pg_transaction;
typedef struct { int32_t handle; } mz_pg_copy;

// Calls `body` in a transaction, which commits if `body` returns NULL and rolls back otherwise.
mz_result mz_pg_transact(const char *connection, mz_result (*body)(mz_pg_transaction, void *state),
                         void *state);
// Runs statements in one round trip, and sets `*outcomes` to one for each, unless `outcomes` is
// NULL. After a refusal, only `ROLLBACK TO` a savepoint can continue the transaction.
mz_result mz_pg_run_all(mz_pg_transaction transaction, const mz_pg_statement *statements,
                        size_t count, const mz_pg_outcome **outcomes);
// Runs a `COPY ... FROM STDIN` with the data that `body` writes. `rows` may be NULL.
mz_result mz_pg_copy_in(mz_pg_transaction transaction, const char *sql,
                        mz_result (*body)(mz_pg_copy, void *state), void *state, uint64_t *rows);
// Pieces may end anywhere, and hold any bytes.
mz_result mz_pg_copy_write(mz_pg_copy copy, mz_text data);

// The SQLSTATE, such as `23505`, if the server refused the last call; otherwise absent.
mz_text mz_pg_sqlstate(void);
// Adds a name as a quoted identifier. Fails if PostgreSQL would truncate it.
mz_result mz_pg_add_identifier(mz_buffer *buffer, mz_text name);

#ifdef __cplusplus
}
#endif
#endif
