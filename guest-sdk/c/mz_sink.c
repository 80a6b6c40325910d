// The SDK: the functions of the contract, as the host calls and offers them, and what `mz_sink.h`
// adds to them. The types of the header have the layout that the component model prescribes, so
// nothing is copied between host and sink.
#include "mz_sink.h"
#include "mz_text.h"

#include <stdlib.h>
#include <string.h>

// Tests define the host's functions themselves, and call the sink's.
#ifdef __wasm__
#define IMPORT(interface, function) \
  __attribute__((import_module("materialize:sink/" interface "@0.1.0"), import_name(function)))
#define EXPORT(name) __attribute__((export_name(name)))
_Static_assert(sizeof(mz_column) == 24 && sizeof(mz_view) == 24, "the layout of the contract");
_Static_assert(sizeof(mz_column_data) == 32 && sizeof(mz_chunk) == 56, "the layout of the contract");
_Static_assert(offsetof(mz_batch, handle) == 72, "the layout of the contract");
#else
#define IMPORT(interface, function)
#define EXPORT(name)
#endif

// ---- Memory ------------------------------------------------------------------------------------

// Memory that is freed together. It keeps one block, so that a sink does not grow.
typedef struct block {
  // What follows the block is aligned, too.
  _Alignas(16) struct block *older;
  size_t size, used;
} block;

typedef struct {
  block *newest;
  size_t wanted;  // the size of the next block
} arena;

static arena context_memory, call_memory, rows_memory, answer_memory;
// Where the values that the host hands over go.
static arena *place = &call_memory;
// The host has not taken the result of the last call before the next one begins.
static bool is_over;

static void *take(arena *memory, size_t size, size_t align) {
  if (size == 0) return (void *)align;
  block *newest = memory->newest;
  size_t start = newest == NULL ? 0 : (newest->used + align - 1) & ~(align - 1);
  if (newest == NULL || start > newest->size || size > newest->size - start) {
    size_t all = memory->wanted > size ? memory->wanted : size;
    if (all < 1024) all = 1024;
    if (all > SIZE_MAX - sizeof(block)) __builtin_trap();
    newest = mz_checked(malloc(sizeof(block) + all));
    *newest = (block){memory->newest, all, 0};
    memory->newest = newest;
    memory->wanted = 0;
    start = 0;
  }
  newest->used = start + size;
  return (char *)(newest + 1) + start;
}

static void empty(arena *memory) {
  block *newest = memory->newest;
  if (newest != NULL && newest->older == NULL) {
    newest->used = 0;
    return;
  }
  size_t all = 0;
  while (newest != NULL) {
    block *older = newest->older;
    all += newest->size;
    free(newest);
    newest = older;
  }
  *memory = (arena){NULL, all};
}

EXPORT("cabi_realloc")
void *cabi_realloc(void *old, size_t old_size, size_t align, size_t size) {
  if (is_over) {
    empty(&call_memory);
    is_over = false;
  }
  void *made = take(place, size, align);
  if (old != NULL && old_size > 0) memcpy(made, old, old_size < size ? old_size : size);
  return made;
}

// Two arenas take turns, because the last replies can be arguments of the next commands.
void mz_begin_replies(void) {
  static arena replies[2];
  static bool turn;
  turn = !turn;
  place = &replies[turn];
  empty(place);
}

void mz_end_replies(void) { place = &call_memory; }

// ---- Errors ------------------------------------------------------------------------------------

typedef struct {
  uint8_t kind;  // a mz_kind, or 3 for a conflict
  union {
    struct {
      mz_text code, message;
      struct { uint8_t is_some; uint32_t value; } retry_after_ms;
    } failure;
    struct { uint8_t is_some; mz_text value; } found;
  } of;
} contract_error;

struct mz_error { contract_error error; };

static struct mz_error last_error;
static mz_buffer error_text;

// The longest message. The host cuts them at 2 KiB.
enum { MESSAGE = 600 };

static mz_result fail(mz_kind kind, mz_text code, mz_text message) {
  if (message.size > MESSAGE) {
    message.size = MESSAGE;
    // Not in the middle of a character.
    while (message.size > 0 && (message.data[message.size] & 0xc0) == 0x80) message.size--;
  }
  // The message can be about the last error.
  mz_buffer text = {0};
  mz_add_text(&text, code);
  mz_add_text(&text, message);
  mz_free(&error_text);
  error_text = text;
  last_error.error = (contract_error){.kind = (uint8_t)kind};
  last_error.error.of.failure.code = (mz_text){text.data, code.size};
  last_error.error.of.failure.message = (mz_text){text.data + code.size, message.size};
  return &last_error;
}

mz_result mz_fail(mz_kind kind, const char *code, const char *message) {
  return fail(kind, mz_str(code), mz_str(message));
}

mz_result mz_fail_with(mz_kind kind, const char *code, mz_text message) {
  return fail(kind, mz_str(code), message);
}

mz_result mz_conflict(mz_text found) {
  mz_buffer text = {0};
  mz_add_text(&text, found);
  mz_free(&error_text);
  error_text = text;
  last_error.error = (contract_error){.kind = 3};
  last_error.error.of.found.is_some = found.data != NULL;
  last_error.error.of.found.value = mz_text_of(&error_text);
  return &last_error;
}

// ---- Rows --------------------------------------------------------------------------------------

typedef struct { uint8_t tag; mz_text text; } refusal;

typedef struct {
  uint8_t is_error;
  union {
    struct { uint8_t is_some; mz_text value; } json;
    refusal error;
  } of;
} pulled_json;

typedef struct {
  uint8_t is_error;
  union {
    struct { uint8_t is_some; mz_chunk value; } chunk;
    refusal error;
  } of;
} pulled_chunk;

typedef struct { uint8_t is_error; refusal error; } rejected;

typedef struct { uint8_t is_some; mz_text value; } optional_text;

typedef struct { uint8_t is_some; const mz_value_type *items; size_t count; } optional_types;

IMPORT("changes", "[method]batch.info") void mz_host_batch_info(int32_t, mz_batch *);
IMPORT("changes", "[method]batch.next") void mz_host_batch_next(int32_t, uint32_t, pulled_chunk *);
IMPORT("changes", "[method]batch.next-json")
void mz_host_batch_next_json(int32_t, uint32_t, pulled_json *);
IMPORT("changes", "[method]batch.hash-lines")
void mz_host_batch_hash_lines(int32_t, const char *, size_t, mz_text *);
// New in 0.1.1. These names match any compatible version that the world imports.
IMPORT("changes", "[method]batch.origin")
void mz_host_batch_origin(int32_t, uint32_t, optional_text *);
// New in 0.1.2.
IMPORT("changes", "[method]batch.is-resync") int32_t mz_host_batch_is_resync(int32_t, uint32_t);
IMPORT("changes", "[method]batch.acknowledge") void mz_host_batch_acknowledge(int32_t, uint64_t, uint64_t);
IMPORT("changes", "[method]batch.rewind") void mz_host_batch_rewind(int32_t);
IMPORT("changes", "[method]batch.reject")
void mz_host_batch_reject(int32_t, uint64_t, const char *, size_t, const char *, size_t,
                          rejected *);
IMPORT("changes", "[resource-drop]batch") void mz_host_batch_drop(int32_t);
// New in 0.1.3.
IMPORT("changes", "value-types") void mz_host_value_types(uint32_t, optional_types *);

static mz_result pull_error(refusal error) {
  return error.tag == 0 ? fail(MZ_RETRYABLE, mz_str("source-lost"), error.text)
                        : fail(MZ_PERMANENT, mz_str("batch-limit"), error.text);
}

mz_result mz_pull_json(const mz_batch *batch, uint32_t max_bytes, mz_rows *rows) {
  pulled_json pulled;
  empty(&rows_memory);
  place = &rows_memory;
  mz_host_batch_next_json(batch->handle, max_bytes, &pulled);
  place = &call_memory;
  if (pulled.is_error) return pull_error(pulled.of.error);
  rows->rest = pulled.of.json.is_some ? pulled.of.json.value : (mz_text){0};
  return NULL;
}

mz_result mz_pull(const mz_batch *batch, uint32_t max_bytes, const mz_chunk **chunk) {
  static pulled_chunk pulled;
  empty(&rows_memory);
  place = &rows_memory;
  mz_host_batch_next(batch->handle, max_bytes, &pulled);
  place = &call_memory;
  if (pulled.is_error) return pull_error(pulled.of.error);
  *chunk = pulled.of.chunk.is_some ? &pulled.of.chunk.value : NULL;
  return NULL;
}

// Large numbers are texts.
static uint64_t number(mz_text value) {
  uint64_t number = 0;
  for (size_t i = 0; i < value.size; i++) {
    char c = value.data[i];
    if (c >= '0' && c <= '9') number = number * 10 + (uint64_t)(c - '0');
  }
  return number;
}

// Moves past these characters, if the text has them there.
#define TAKE(characters)                                          \
  (text.size - at >= sizeof(characters) &&                        \
   memcmp(text.data + at, characters, sizeof(characters) - 1) == 0 && \
   (at += sizeof(characters) - 1))

// Reads a number, which may have quotes, and moves past it.
static uint64_t take_number(mz_text text, size_t *at) {
  size_t start = *at;
  while (*at < text.size && text.data[*at] != ',') ++*at;
  return number((mz_text){text.data + start, *at - start});
}

// Reads a row in exactly the form in which the host writes it. Returns the position after it, or 0.
static size_t take_row(mz_text text, mz_row *row) {
  size_t at = 0;
  if (!TAKE("{\"i\":")) return 0;
  row->position = take_number(text, &at);
  if (!TAKE(",\"view\":")) return 0;
  row->view = (uint32_t)take_number(text, &at);
  if (!TAKE(",\"ts\":")) return 0;
  row->time = take_number(text, &at);
  if (!TAKE(",\"ord\":")) return 0;
  row->ordinal = (uint32_t)take_number(text, &at);
  row->is_delete = TAKE(",\"op\":\"delete\"");
  if (!row->is_delete && !TAKE(",\"op\":\"put\"")) return 0;
  if (!TAKE(",\"n\":")) return 0;
  row->count = take_number(text, &at);
  if (!TAKE(",\"row\":")) return 0;
  row->key = (mz_text){0};
  row->json.data = text.data + at;
  // The text between two rows cannot occur in a value, because quotes are escaped there.
  while ((at = mz_find(text, at, '}')) < text.size) {
    row->json.size = (size_t)(text.data + ++at - row->json.data);
    if (mz_same(mz_without(text, at), mz_str("}]"))) return at + 1;
    size_t end = at;
    if (TAKE("},{\"i\":")) return end + 1;
  }
  return 0;
}

// Reads a row in any form that is JSON. Returns the position after it.
static size_t read_row(mz_text text, mz_row *row) {
  mz_text name, value;
  size_t at = 0;
  *row = (mz_row){.count = 1};
  while (mz_next_field(text, &at, &name, &value)) {
    if (mz_starts_with(name, "\"row\"")) row->json = value;
    if (mz_starts_with(name, "\"key\"")) row->key = value;
    if (mz_starts_with(name, "\"i\"")) row->position = number(value);
    if (mz_starts_with(name, "\"view\"")) row->view = (uint32_t)number(value);
    if (mz_starts_with(name, "\"ts\"")) row->time = number(value);
    if (mz_starts_with(name, "\"ord\"")) row->ordinal = (uint32_t)number(value);
    if (mz_starts_with(name, "\"n\"")) row->count = number(value);
    if (mz_starts_with(name, "\"op\"")) row->is_delete = mz_starts_with(value, "\"delete\"");
  }
  return at < text.size ? at + 1 : text.size;
}

bool mz_next_row(mz_rows *rows, mz_row *row) {
  mz_text text = rows->rest;
  size_t start = mz_find(text, 0, '{');
  if (start == text.size) return false;
  // A typed row, whose values can nest, is the first or follows a line break.
  bool is_flat = start > 0 && text.data[start - 1] == ',';
  text = mz_without(text, start);
  size_t end = is_flat ? take_row(text, row) : 0;
  rows->rest = mz_without(text, end > 0 ? end : read_row(text, row));
  return true;
}

// A value in Materialize's own text form, as JSON.
static void add_key_value(mz_buffer *buffer, mz_text value) {
  if (value.size == 0 || value.data[0] == '"' || mz_starts_with(value, "null")) {
    mz_add_text(buffer, value);
  } else {
    mz_text text = value;
    if (value.data[0] == 't' || value.data[0] == 'f') text.size = 1;
    // The host writes the fraction because some parsers would drop the sign of `-0`.
    if (mz_same(value, mz_str("-0.0"))) text.size = 2;
    mz_add(buffer, "\"");
    mz_add_text(buffer, text);
    mz_add(buffer, "\"");
  }
}

void mz_add_key(mz_buffer *buffer, const mz_view *view, const mz_row *row) {
  if (row->key.data != NULL) {
    mz_add_text(buffer, row->key);
    return;
  }
  mz_add(buffer, "[");
  for (size_t i = 0; i < view->key_size; i++) {
    mz_text name, value = {0};
    size_t at = 0;
    // The columns are in the order of the view.
    for (uint32_t column = 0; column <= view->key[i]; column++) {
      if (!mz_next_field(row->json, &at, &name, &value)) break;
    }
    if (i > 0) mz_add(buffer, ",");
    add_key_value(buffer, value);
  }
  mz_add(buffer, "]");
}

const mz_value_type *mz_value_types(uint32_t view) {
  optional_types types;
  mz_host_value_types(view, &types);
  return types.is_some ? types.items : NULL;
}

mz_text mz_origin(const mz_batch *batch, uint32_t view) {
  optional_text origin;
  mz_host_batch_origin(batch->handle, view, &origin);
  return origin.is_some ? origin.value : (mz_text){0};
}

bool mz_is_resync(const mz_batch *batch, uint32_t view) {
  return mz_host_batch_is_resync(batch->handle, view) != 0;
}

void mz_acknowledge(const mz_batch *batch, uint64_t first_row, uint64_t rows) {
  mz_host_batch_acknowledge(batch->handle, first_row, rows);
}

void mz_rewind(const mz_batch *batch) { mz_host_batch_rewind(batch->handle); }

mz_result mz_reject(const mz_batch *batch, uint64_t position, const char *category,
                    const char *message) {
  rejected result;
  mz_host_batch_reject(batch->handle, position, category, strlen(category), message,
                       strlen(message), &result);
  return result.is_error ? pull_error(result.error) : NULL;
}

mz_text mz_hash_lines(const mz_batch *batch, mz_text lines) {
  mz_text hashes;
  mz_host_batch_hash_lines(batch->handle, lines.data, lines.size, &hashes);
  return hashes;
}

// ---- HTTP --------------------------------------------------------------------------------------

typedef struct {
  uint8_t is_error;
  union { mz_response response; refusal error; } of;
} answered;

typedef struct {
  uint8_t is_error;
  union { int32_t exchange; refusal error; } of;
} started;

#define REQUEST                                                                             \
  const char *, size_t, const char *, size_t, const mz_header *, size_t, const char *, size_t, \
      int32_t, uint32_t
IMPORT("http", "send") void mz_host_http_send(REQUEST, answered *);
IMPORT("http", "start") void mz_host_http_start(REQUEST, started *);
IMPORT("http", "[method]exchange.wait") void mz_host_exchange_wait(int32_t, answered *);
IMPORT("http", "[resource-drop]exchange") void mz_host_exchange_drop(int32_t);

static mz_result http_error(refusal error) {
  switch (error.tag) {
    case 0: return fail(MZ_PERMANENT, mz_str("http-denied"), error.text);
    case 1: return fail(MZ_RETRYABLE, mz_str("not-sent"), error.text);
    case 2: return fail(MZ_UNKNOWN, mz_str("no-answer"), error.text);
    case 3: return fail(MZ_RETRYABLE, mz_str("http-limit"), error.text);
    default: return fail(MZ_PERMANENT, mz_str("invalid-request"), error.text);
  }
}

static mz_result take_answer(const answered *answer, mz_response *response) {
  place = &call_memory;
  if (answer->is_error) return http_error(answer->of.error);
  *response = answer->of.response;
  return NULL;
}

mz_result mz_send(const mz_request *r, mz_response *response) {
  answered answer;
  empty(&answer_memory);
  place = &answer_memory;
  mz_host_http_send(r->method.data, r->method.size, r->url.data, r->url.size, r->headers,
                    r->header_count, r->body.data, r->body.size, r->timeout_ms != 0,
                    r->timeout_ms, &answer);
  return take_answer(&answer, response);
}

mz_result mz_start(const mz_request *r, int32_t *exchange) {
  started result;
  mz_host_http_start(r->method.data, r->method.size, r->url.data, r->url.size, r->headers,
                     r->header_count, r->body.data, r->body.size, r->timeout_ms != 0,
                     r->timeout_ms, &result);
  if (result.is_error) return http_error(result.of.error);
  *exchange = result.of.exchange;
  return NULL;
}

mz_result mz_wait(int32_t exchange, mz_response *response) {
  answered answer;
  empty(&answer_memory);
  place = &answer_memory;
  mz_host_exchange_wait(exchange, &answer);
  mz_host_exchange_drop(exchange);
  return take_answer(&answer, response);
}

mz_text mz_header_of(const mz_response *response, const char *name) {
  size_t size = strlen(name);
  for (size_t i = 0; i < response->headers.count; i++) {
    const mz_header *header = &response->headers.items[i];
    size_t same = 0;
    while (same < size && same < header->name.size) {
      char c = header->name.data[same];
      if ((c >= 'A' && c <= 'Z' ? c + 32 : c) != name[same]) break;
      same++;
    }
    if (same == size && header->name.size == size) return header->value;
  }
  return (mz_text){0};
}

mz_result mz_success(const mz_response *response) {
  uint16_t status = response->status;
  if (status >= 200 && status < 300) return NULL;
  mz_buffer code = {0}, message = {0};
  mz_add(&code, "status-");
  mz_add_uint(&code, status);
  // The body is not quoted, because it may have row values.
  mz_add(&message, "the server responded with status ");
  mz_add_uint(&message, status);
  bool may_help = status == 408 || status == 425 || status == 429 || status >= 500;
  fail(may_help ? MZ_RETRYABLE : MZ_PERMANENT, mz_text_of(&code), mz_text_of(&message));
  mz_free(&code);
  mz_free(&message);
  // A date instead of a number is left to the host's own pauses.
  mz_text after = mz_header_of(response, "retry-after");
  if (may_help && after.size > 0 && after.size < 7 && after.data[0] >= '0' && after.data[0] <= '9') {
    last_error.error.of.failure.retry_after_ms.is_some = 1;
    last_error.error.of.failure.retry_after_ms.value = (uint32_t)number(after) * 1000;
  }
  return &last_error;
}

static mz_result ask(mz_store *store, const char *method, const char *path, mz_text json,
                     mz_response *response) {
  mz_header headers[16];
  size_t count = store->header_count < 14 ? store->header_count : 14;
  if (count > 0) memcpy(headers, store->headers, count * sizeof *headers);
  if (json.data != NULL) {
    bool exists = store->version.size > 0;
    headers[count++] = (mz_header){mz_str("content-type"), mz_str("application/json")};
    headers[count++] = exists ? (mz_header){mz_str("if-match"), mz_text_of(&store->version)}
                              : (mz_header){mz_str("if-none-match"), mz_str("*")};
  }
  size_t base = store->url.size;
  mz_add(&store->url, path);
  mz_request request = {mz_str(method), mz_text_of(&store->url), headers, count, json, 0};
  mz_result error = mz_send(&request, response);
  store->url.size = base;
  return error;
}

static void remember_version(mz_store *store, const mz_response *response) {
  mz_clear(&store->version);
  mz_add_text(&store->version, mz_header_of(response, "etag"));
}

mz_result mz_read(mz_store *store, const char *path, mz_response *response) {
  MZ_TRY(ask(store, "GET", path, (mz_text){0}, response));
  if (response->status != 404) MZ_TRY(mz_success(response));
  remember_version(store, response);
  return NULL;
}

mz_result mz_change(mz_store *store, const char *method, const char *path, mz_text json) {
  mz_response response;
  MZ_TRY(ask(store, method, path, json, &response));
  if (response.status == 412) {
    return mz_fail(MZ_UNKNOWN, "overtaken",
                   "another writer has changed the target since it was read");
  }
  MZ_TRY(mz_success(&response));
  remember_version(store, &response);
  return NULL;
}

// ---- Log, time, randomness ---------------------------------------------------------------------

IMPORT("log", "emit")
void mz_host_log_emit(int32_t, const char *, size_t, const mz_header *, size_t);
IMPORT("clock", "now") uint64_t mz_host_clock_now(void);
IMPORT("clock", "monotonic") uint64_t mz_host_clock_monotonic(void);
IMPORT("clock", "sleep") void mz_host_clock_sleep(uint32_t);
IMPORT("random", "bytes") void mz_host_random_bytes(uint32_t, mz_text *);

void mz_log(mz_level level, const char *message, const mz_header *fields, size_t field_count) {
  mz_host_log_emit(level, message, strlen(message), fields, field_count);
}

void mz_advise(const char *remedy) {
  const mz_header field = {mz_str("mz:remedy"), mz_str(remedy)};
  mz_log(MZ_TRACE, "", &field, 1);
}

uint64_t mz_now(void) { return mz_host_clock_now(); }
uint64_t mz_monotonic(void) { return mz_host_clock_monotonic(); }
void mz_sleep(uint32_t milliseconds) { mz_host_clock_sleep(milliseconds); }

void mz_random(void *bytes, uint32_t size) {
  mz_text made;
  mz_host_random_bytes(size, &made);
  if (size > 0) memcpy(bytes, made.data, size);
}

// ---- The calls of the host ---------------------------------------------------------------------

typedef struct {
  mz_text name, version;
  uint8_t guarantee, envelope, netted;
  mz_text config_schema;
} description;

typedef struct {
  uint8_t is_error;
  union {
    struct { uint8_t is_some; mz_text value; } checkpoint;
    struct { mz_text rows; optional_text next; } page;
    mz_texts belongings;
    contract_error error;
  } of;
} outcome;

static outcome *end(mz_result error, mz_text checkpoint) {
  static outcome ended;
  ended = (outcome){.is_error = error != NULL};
  if (error != NULL) {
    ended.of.error = error->error;
  } else {
    ended.of.checkpoint.is_some = checkpoint.data != NULL;
    ended.of.checkpoint.value = checkpoint;
  }
  is_over = true;
  return &ended;
}

EXPORT("materialize:sink/sink@0.1.0#describe")
const description *mz_call_describe(void) {
  static description told;
  mz_description sink = sink_describe();
  told = (description){mz_str(sink.name),        mz_str(sink.version), (uint8_t)sink.guarantee,
                       (uint8_t)sink.envelope, sink.netted,          mz_str(sink.config_schema)};
  return &told;
}

EXPORT("materialize:sink/sink@0.1.0#open")
const outcome *mz_call_open(const char *id, size_t id_size, const char *config, size_t config_size,
                            const mz_view *views, size_t view_count) {
  static mz_context context;
  // The arguments stay; those of the last `open` go.
  arena old = context_memory;
  context_memory = call_memory;
  call_memory = old;
  empty(&call_memory);
  context = (mz_context){{id, id_size}, {config, config_size}, views, view_count};
  mz_text checkpoint = {0};
  mz_result error = sink_open(&context, &checkpoint);
  return end(error, checkpoint);
}

EXPORT("materialize:sink/sink@0.1.0#checkpoint")
const outcome *mz_call_checkpoint(void) {
  mz_text checkpoint = {0};
  mz_result error = sink_checkpoint(&checkpoint);
  return end(error, checkpoint);
}

EXPORT("materialize:sink/sink@0.1.0#write")
const outcome *mz_call_write(int32_t handle, int32_t has_expected, const char *expected,
                             size_t expected_size, const char *next, size_t next_size) {
  mz_batch batch;
  mz_host_batch_info(handle, &batch);
  batch.handle = handle;
  mz_text compared = {0};
  if (has_expected) compared = (mz_text){expected, expected_size};
  mz_result error = sink_write(&batch, compared, (mz_text){next, next_size});
  mz_host_batch_drop(handle);
  return end(error, (mz_text){0});
}

EXPORT("materialize:sink/sink@0.1.0#close")
void mz_call_close(void) { sink_close(); }

// The macros `MZ_EXPORT_*` export these, so a sink without them does not grow.

const void *mz_end_call(mz_result error) { return end(error, (mz_text){0}); }

const void *mz_end_rows(mz_result error, const mz_page *page) {
  outcome *ended = end(error, (mz_text){0});
  if (error == NULL) {
    ended->of.page.rows = page->rows.data == NULL ? mz_str("[]") : page->rows;
    ended->of.page.next = (optional_text){page->next.size > 0, page->next};
  }
  return ended;
}

const void *mz_end_belongings(mz_result error, const mz_texts *names) {
  outcome *ended = end(error, (mz_text){0});
  if (error == NULL) ended->of.belongings = *names;
  return ended;
}
