// Write a sink for Materialize in C, C++ or any language that can call C.
//
// A sink defines the five functions `sink_*` below. The host calls them, one at a time.
//
// Memory: everything that the host hands over belongs to the SDK, and nothing has to be freed.
// - the context of `sink_open` stays until the next `sink_open`;
// - rows stay until the next pull, and a response until the next request;
// - Redis replies stay until the next commands or SQL statements have been sent, so they can be
//   their arguments;
// - other arguments, and errors, stay until the call returns.
// Copy what has to live longer into a `mz_buffer`.
#ifndef MZ_SINK_H
#define MZ_SINK_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

// UTF-8 text or bytes, without a NUL at the end. An absent text has no `data`.
typedef struct {
  const char *data;
  size_t size;
} mz_text;

// A text from a literal or another text with a NUL at the end.
mz_text mz_str(const char *text);
bool mz_same(mz_text a, mz_text b);

// ---- What the sink defines ---------------------------------------------------------------------

typedef enum { MZ_TRANSACTIONAL, MZ_CONVERGENT, MZ_AT_LEAST_ONCE } mz_guarantee;
typedef enum { MZ_UPSERT, MZ_DIFF } mz_envelope;

typedef struct {
  const char *name;
  const char *version;
  mz_guarantee guarantee;
  mz_envelope envelope;
  // Only the last change of each key in a batch is wanted.
  bool netted;
  // The JSON Schema of the settings in `[sink]`.
  const char *config_schema;
} mz_description;

// The type of a column. The comment says which function reads its values from a chunk.
typedef enum {
  MZ_TYPE_BOOLEAN,                                   // mz_bool
  MZ_TYPE_INT16, MZ_TYPE_INT32, MZ_TYPE_INT64,       // mz_int
  MZ_TYPE_UINT16, MZ_TYPE_UINT32, MZ_TYPE_UINT64,    // mz_uint
  MZ_TYPE_FLOAT32, MZ_TYPE_FLOAT64,                  // mz_float
  MZ_TYPE_NUMERIC, MZ_TYPE_TEXT,                     // mz_bytes
  MZ_TYPE_BYTES, MZ_TYPE_UUID, MZ_TYPE_JSON,         // mz_bytes
  MZ_TYPE_DATE,                                      // mz_int: days since 1970-01-01
  MZ_TYPE_TIME,                                      // mz_int: microseconds since midnight
  MZ_TYPE_TIMESTAMP, MZ_TYPE_TIMESTAMP_TZ,           // mz_int: microseconds since 1970-01-01 UTC
  MZ_TYPE_INTERVAL,                                  // mz_bytes
  MZ_TYPE_MZ_TIMESTAMP,                              // mz_uint
  MZ_TYPE_OTHER,                                     // mz_bytes
} mz_type;

typedef struct {
  mz_text name;
  struct {
    uint8_t type;  // a mz_type
    union {
      struct { uint8_t is_fixed, digits; } scale;  // of MZ_TYPE_NUMERIC
      mz_text sql_name;                            // of MZ_TYPE_OTHER
    } of;
  } type;
  uint8_t nullable;
} mz_column;

typedef struct {
  mz_text name;
  const mz_column *columns;
  size_t column_count;
  // Positions in `columns`; none when the view has no key.
  const uint32_t *key;
  size_t key_size;
} mz_view;

typedef struct {
  mz_text sink_id;
  // The settings as a JSON object that fits the schema.
  mz_text config;
  const mz_view *views;
  size_t view_count;
} mz_context;

// The type of a column with those of its elements.
typedef struct {
  mz_text name;   // the SQL type, such as `integer list`
  mz_text shape;  // the same as JSON, such as `{"list":"int32"}`
} mz_value_type;

// One for each column of a view, valid until the sink's function returns; NULL unless the sink gets
// typed values. The world must import `materialize:sink/changes@0.1.3` or later.
const mz_value_type *mz_value_types(uint32_t view);

// The result of most functions: NULL when all is well, or an error to return to the host.
typedef const struct mz_error *mz_result;

// Returns the error from the calling function if there is one.
#define MZ_TRY(call)                          \
  do {                                        \
    mz_result mz_error_ = (call);             \
    if (mz_error_ != NULL) return mz_error_;  \
  } while (0)

// The rows of one `sink_write`, and what they are.
typedef struct {
  uint64_t lower, upper;  // every change in [lower, upper), in milliseconds since 1970
  struct { uint8_t is_some; uint64_t value; } committed;
  uint64_t generation, epoch, rows, bytes;
  // Positions of the views whose rows in the target are to be replaced.
  struct { const uint32_t *views; size_t count; } snapshot_of;
  int32_t handle;
} mz_batch;

mz_description sink_describe(void);
// Get ready, and return the stored checkpoint. Leave `checkpoint` alone if there is none.
mz_result sink_open(const mz_context *context, mz_text *checkpoint);
// Read the stored checkpoint back.
mz_result sink_checkpoint(mz_text *checkpoint);
// Write the batch, and replace the checkpoint `expected` by `next`.
mz_result sink_write(const mz_batch *batch, mz_text expected, mz_text next);
void sink_close(void);

// ---- What the sink may define ------------------------------------------------------------------

// For each part, define its functions, put its macro into one source file, and export its interface
// in `wit/world.wit`. What they return must stay until the next call: use a static `mz_buffer`.

// Read-back, for `verify` and `test`: `MZ_EXPORT_READ_BACK`, `materialize:sink/read-back@0.1.0`.
typedef struct {
  mz_text rows;  // a JSON array of objects such as `mz_row.json`; absent if there are none
  mz_text next;  // where the next page begins, as any bytes; absent after the last page
} mz_page;
// Return at most `limit` stored rows, in any order. `after` is absent for the first page.
mz_result sink_rows(uint32_t view, mz_text after, uint32_t limit, mz_page *page);

// Housekeeping: `MZ_EXPORT_MAINTENANCE`, `materialize:sink/maintenance@0.1.0`.
// Do a bounded amount of work. Calls are minutes apart. `committed` is the committed frontier.
mz_result sink_maintain(uint64_t committed);

// Removal by `retire`: `MZ_EXPORT_RETIREMENT`, `materialize:sink/retirement@0.1.0`.
typedef struct { const mz_text *items; size_t count; } mz_texts;
// Name what the sink has in the target, such as `table orders`, without the checkpoint.
mz_result sink_belongings(mz_texts *names);
// Remove these things unless `keep_data`, and then the checkpoint `expected`.
mz_result sink_retire(mz_text expected, bool keep_data);

// Convert results to the layout of the contract, for the macros and for languages without them.
const void *mz_end_call(mz_result error);
const void *mz_end_rows(mz_result error, const mz_page *page);
const void *mz_end_belongings(mz_result error, const mz_texts *names);

#ifdef __wasm__
#define MZ_EXPORT(interface, function) \
  __attribute__((export_name("materialize:sink/" interface "@0.1.0#" function)))
#else
#define MZ_EXPORT(interface, function)
#endif

#define MZ_EXPORT_READ_BACK                                                                  \
  MZ_EXPORT("read-back", "rows")                                                             \
  const void *mz_call_rows(uint32_t view, int32_t has_after, const char *after, size_t size, \
                           uint32_t limit) {                                                 \
    mz_text cursor = {has_after ? after : NULL, has_after ? size : 0};                       \
    mz_page page = {{NULL, 0}, {NULL, 0}};                                                   \
    return mz_end_rows(sink_rows(view, cursor, limit, &page), &page);                        \
  }

#define MZ_EXPORT_MAINTENANCE     \
  MZ_EXPORT("maintenance", "run") \
  const void *mz_call_maintain(uint64_t committed) { return mz_end_call(sink_maintain(committed)); }

#define MZ_EXPORT_RETIREMENT                                                         \
  MZ_EXPORT("retirement", "belongings") const void *mz_call_belongings(void) {       \
    mz_texts names = {NULL, 0};                                                      \
    return mz_end_belongings(sink_belongings(&names), &names);                       \
  }                                                                                  \
  MZ_EXPORT("retirement", "retire")                                                  \
  const void *mz_call_retire(const char *expected, size_t size, int32_t keep_data) { \
    mz_text checkpoint = {expected, size};                                           \
    return mz_end_call(sink_retire(checkpoint, keep_data != 0));                     \
  }

// ---- Errors ------------------------------------------------------------------------------------

typedef enum {
  MZ_RETRYABLE,  // nothing was committed, and a retry may help
  MZ_PERMANENT,  // nothing was committed, and a retry cannot help
  MZ_UNKNOWN,    // it may have been committed: the host reads the checkpoint back
} mz_kind;

// An error with a code such as `no-space`, and a message without row values.
mz_result mz_fail(mz_kind kind, const char *code, const char *message);
// The stored checkpoint is not the expected one.
mz_result mz_conflict(mz_text found);

// ---- Text --------------------------------------------------------------------------------------

// Text that grows. It begins as `{0}`, and can be used again after `mz_clear`.
typedef struct {
  char *data;
  size_t size, capacity;
} mz_buffer;

void mz_clear(mz_buffer *buffer);
void mz_free(mz_buffer *buffer);
mz_text mz_text_of(const mz_buffer *buffer);
void mz_add(mz_buffer *buffer, const char *text);
void mz_add_text(mz_buffer *buffer, mz_text text);
void mz_add_uint(mz_buffer *buffer, uint64_t number);
void mz_add_int(mz_buffer *buffer, int64_t number);
// As a JSON string, with its quotes.
void mz_add_json(mz_buffer *buffer, mz_text text);
// As a part of a URL.
void mz_add_url(mz_buffer *buffer, mz_text text);

// The text of a field's value in a JSON object, such as `"a\n"` or `[1]`; absent if there is none.
mz_text mz_field(mz_text object, const char *name);
// Takes the next item of a JSON array; false when there is none left. `*at` is 0 before the first.
bool mz_next_item(mz_text array, size_t *at, mz_text *item);
// Adds the content of a JSON string. False, with nothing added, when `value` is not a string.
bool mz_add_unquoted(mz_buffer *buffer, mz_text value);

// ---- Rows as JSON ------------------------------------------------------------------------------

typedef struct {
  uint64_t position;  // for mz_reject
  uint32_t view;
  uint32_t ordinal;
  uint64_t time;
  uint64_t count;
  bool is_delete;
  // The row as an object with exact values: pass it on as it is, or use mz_field.
  mz_text json;
  // For mz_add_key. The host sends it if typed values do not show the text form of the key.
  mz_text key;
} mz_row;

typedef struct { mz_text rest; } mz_rows;

// Pulls the next rows, about `max_bytes` of them. After the last ones, `rows->rest` is absent.
mz_result mz_pull_json(const mz_batch *batch, uint32_t max_bytes, mz_rows *rows);
// Takes one row; false when there is none left.
bool mz_next_row(mz_rows *rows, mz_row *row);
// Adds the values of the key as a JSON array of texts, such as `["1",null]`. This text is the same
// in every language's SDK.
void mz_add_key(mz_buffer *buffer, const mz_view *view, const mz_row *row);

// ---- Rows as columns ---------------------------------------------------------------------------

typedef struct {
  uint8_t has_nulls;
  struct { const uint8_t *bits; size_t size; } validity;
  uint8_t kind;
  union {
    struct { const uint8_t *items; size_t count; } booleans;
    struct { const int64_t *items; size_t count; } ints;
    struct { const uint64_t *items; size_t count; } uints;
    struct { const double *items; size_t count; } floats;
    struct { const uint32_t *offsets; size_t count; const char *data; size_t size; } packed;
  } values;
} mz_column_data;

// Rows of one view. Every list has `rows` items, except `counts` if it is empty.
typedef struct {
  uint32_t view, rows;
  uint64_t first_row;  // the position of the first row, for mz_reject
  struct { const uint64_t *items; size_t count; } times;
  struct { const uint8_t *items; size_t count; } deletes;  // 1 for a deleted row
  struct { const uint64_t *items; size_t count; } counts;  // empty: 1 for every row
  struct { const uint32_t *items; size_t count; } ordinals;
  struct { const mz_column_data *items; size_t count; } columns;
} mz_chunk;

// Pulls the next rows, about `max_bytes` of them. After the last ones, `*chunk` is NULL.
mz_result mz_pull(const mz_batch *batch, uint32_t max_bytes, const mz_chunk **chunk);

static inline bool mz_is_null(const mz_column_data *column, uint32_t row) {
  return column->has_nulls && !(column->validity.bits[row / 8] >> (row % 8) & 1);
}
static inline bool mz_bool(const mz_column_data *column, uint32_t row) {
  return column->values.booleans.items[row];
}
static inline int64_t mz_int(const mz_column_data *column, uint32_t row) {
  return column->values.ints.items[row];
}
static inline uint64_t mz_uint(const mz_column_data *column, uint32_t row) {
  return column->values.uints.items[row];
}
static inline double mz_float(const mz_column_data *column, uint32_t row) {
  return column->values.floats.items[row];
}
static inline mz_text mz_bytes(const mz_column_data *column, uint32_t row) {
  const uint32_t *offsets = column->values.packed.offsets;
  mz_text text = {column->values.packed.data + offsets[row], offsets[row + 1] - offsets[row]};
  return text;
}

// ---- Both --------------------------------------------------------------------------------------

// An opaque name for the history that a view's rows come from; absent if there is no such view. It
// changes when another object takes the view's name, so include it in idempotency keys of your own.
// The world must import `materialize:sink/changes@0.1.1` or later.
mz_text mz_origin(const mz_batch *batch, uint32_t view);
// Whether a view's rows are a resync: the net difference between what was delivered and the view's
// current contents, after a gap in its history. Apply them as ordinary changes. The world must
// import `materialize:sink/changes@0.1.2` or later.
bool mz_is_resync(const mz_batch *batch, uint32_t view);
/* Reports that the receiver has accepted these rows. If the host skips the batch after its retries,
 * only the others become dead letters. */
void mz_acknowledge(const mz_batch *batch, uint64_t first_row, uint64_t rows);
// Back to the first row.
void mz_rewind(const mz_batch *batch);
// Refuses one row, with a category such as `too-large`; the rest is committed.
mz_result mz_reject(const mz_batch *batch, uint64_t position, const char *category,
                    const char *message);
// The SHA-256 of each line, in hex, with a line break after each.
mz_text mz_hash_lines(const mz_batch *batch, mz_text lines);

// ---- HTTP --------------------------------------------------------------------------------------

typedef struct { mz_text name, value; } mz_header;

// For a secret, send the header `authorization: Bearer {{secret:NAME}}`: the host inserts it.
typedef struct {
  mz_text method, url;
  const mz_header *headers;
  size_t header_count;
  mz_text body;
  uint32_t timeout_ms;  // 0: the host's default
} mz_request;

typedef struct {
  uint16_t status;
  struct { const mz_header *items; size_t count; } headers;
  mz_text body;
} mz_response;

// Sends a request and waits for the response, whatever its status is.
mz_result mz_send(const mz_request *request, mz_response *response);
// For several at once: start them, then wait for each, once.
mz_result mz_start(const mz_request *request, int32_t *exchange);
mz_result mz_wait(int32_t exchange, mz_response *response);
// The first header with this name, given in lower case; absent if there is none.
mz_text mz_header_of(const mz_response *response, const char *name);
// An error unless the status is 2xx. 408, 425, 429 and 5xx are retryable.
mz_result mz_success(const mz_response *response);

// Compare-and-set over HTTP, for servers with `ETag` and `If-Match`. Every change names the version
// that it is based on, so the server refuses it if somebody else has made one since.
typedef struct {
  mz_buffer url;      // what `path` is added to
  mz_buffer version;  // the ETag of the last response; empty when the target does not exist
  const mz_header *headers;  // sent with each request
  size_t header_count;       // at most 14
} mz_store;

// Reads the version and the value at `path`. Status 404 is no error.
mz_result mz_read(mz_store *store, const char *path, mz_response *response);
// Sends JSON with a method such as PATCH. The error is MZ_UNKNOWN if somebody else was faster.
mz_result mz_change(mz_store *store, const char *method, const char *path, mz_text json);

// ---- Redis and Valkey --------------------------------------------------------------------------

// `connection` is a name in the operator's configuration. In a cluster, each command goes to the
// primary of its first key, and only the commands for one slot keep their order. SCAN covers all
// primaries, so treat its cursor as an opaque string.

// The name of a command, then its arguments. They may hold any bytes.
typedef struct { const mz_text *items; size_t count; } mz_redis_command;

#ifndef __cplusplus
// A command that lives until the end of the block: `MZ_REDIS_COMMAND(mz_str("GET"), key)`.
#define MZ_REDIS_COMMAND(...) \
  ((mz_redis_command){(mz_text[]){__VA_ARGS__}, sizeof((mz_text[]){__VA_ARGS__}) / sizeof(mz_text)})
#endif

// The type of a reply. The comment says which fields have its value.
typedef enum {
  MZ_REDIS_NIL,
  MZ_REDIS_INT,     // integer
  MZ_REDIS_STRING,  // text: a bulk string, or a status such as `OK`
  MZ_REDIS_ERROR,   // text, without the keys and arguments that it quotes; the code comes first
  MZ_REDIS_ARRAY,   // items, count
} mz_redis_type;

typedef struct mz_redis_reply {
  mz_redis_type type;
  int64_t integer;
  mz_text text;
  const struct mz_redis_reply *items;
  size_t count;
} mz_redis_reply;

// Sends the commands together, and sets `*replies` to one reply for each, unless `replies` is NULL.
// An error reply does not stop later commands: the result is `mz_redis_check` of the first one.
// After any other error, `*replies` is NULL.
mz_result mz_redis_pipeline(const char *connection, const mz_redis_command *commands, size_t count,
                            const mz_redis_reply **replies);
// The same between MULTI and EXEC. If the server refuses to queue a command, none is run and each
// reply is an error. Nothing is rolled back.
mz_result mz_redis_transaction(const char *connection, const mz_redis_command *commands,
                               size_t count, const mz_redis_reply **replies);
// A pipeline of one command.
mz_result mz_redis_run(const char *connection, mz_redis_command command,
                       const mz_redis_reply **reply);
// An error if the reply is one: retryable during a restart, a failover or a lack of memory, and
// otherwise permanent.
mz_result mz_redis_check(const mz_redis_reply *reply);
// Whether it is a cluster, where the keys of a script or a transaction must be in one slot.
mz_result mz_redis_is_cluster(const char *connection, bool *is_cluster);
// Declares the ACL rules that the sink needs, such as `~user:*` and `+set`, for `check` to print.
void mz_redis_declare_acl(const char *connection, const mz_text *rules, size_t count);

// ---- Log, time, randomness ---------------------------------------------------------------------

typedef enum { MZ_TRACE, MZ_DEBUG, MZ_INFO, MZ_WARN, MZ_ERROR } mz_level;

void mz_log(mz_level level, const char *message, const mz_header *fields, size_t field_count);
// Says what the operator should do about the error that the call returns next. The host shows the
// remedy as "help:", so it must not quote the target. The world must import `log`.
void mz_advise(const char *remedy);
uint64_t mz_now(void);        // milliseconds since 1970
uint64_t mz_monotonic(void);  // nanoseconds
void mz_sleep(uint32_t milliseconds);
void mz_random(void *bytes, uint32_t size);

#ifdef __cplusplus
}
#endif
#endif
