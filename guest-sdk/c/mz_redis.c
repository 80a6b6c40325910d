// Redis. The linker drops what a sink does not call, so only sinks that use Redis import it.
#include "mz_sink.h"
#include "mz_text.h"

#include <stdlib.h>
#include <string.h>

// The contract's `argument`.
typedef struct { uint8_t is_bytes; mz_text text; } redis_argument;
typedef struct { const redis_argument *items; size_t count; } redis_command;

// The contract's `value`.
typedef struct {
  uint8_t type;  // a mz_redis_type
  union { int64_t integer; mz_text text; uint32_t count; } of;
} redis_value;

typedef struct { uint8_t tag; mz_text text; } redis_failure;

typedef struct {
  uint8_t is_error;
  union {
    struct { const redis_value *items; size_t count; } values;
    uint8_t is_cluster;
    redis_failure error;
  } of;
} redis_result;

#ifdef __wasm__
#define REDIS(function) \
  __attribute__((import_module("materialize:sink/redis@0.1.1"), import_name(function)))
_Static_assert(sizeof(redis_argument) == 12 && sizeof(redis_value) == 16, "the contract's layout");
#else
#define REDIS(function)
#endif

REDIS("pipeline")
void mz_host_redis_pipeline(const char *, size_t, const redis_command *, size_t, redis_result *);
REDIS("transaction")
void mz_host_redis_transaction(const char *, size_t, const redis_command *, size_t, redis_result *);
REDIS("is-cluster") void mz_host_redis_is_cluster(const char *, size_t, redis_result *);
REDIS("declare-acl") void mz_host_redis_declare_acl(const char *, size_t, const mz_text *, size_t);

// ---- Errors ------------------------------------------------------------------------------------

// The codes of errors that end without a change to the sink.
static const char *const TRANSIENT[] = {
    "ASK",     "BUSY",  "CLUSTERDOWN", "EXECABORT", "LOADING",  "MASTERDOWN",
    "MISCONF", "MOVED", "NOREPLICAS",  "READONLY",  "TRYAGAIN",
};

static mz_result redis_fail(mz_kind kind, const char *code, const char *before, mz_text text,
                            const char *after) {
  mz_buffer message = {0};
  mz_add(&message, before);
  mz_add_text(&message, text);
  mz_add_text(&message, (mz_text){after, strlen(after) + 1});
  mz_result error = mz_fail(kind, code, message.data);
  mz_free(&message);
  return error;
}

static mz_result redis_error(redis_failure error) {
  switch (error.tag) {
    case 0: return redis_fail(MZ_PERMANENT, "redis-denied", "", error.text, "");
    case 1: return redis_fail(MZ_RETRYABLE, "redis-unavailable", "", error.text, "");
    case 2: return redis_fail(MZ_UNKNOWN, "redis-outcome-unknown", "", error.text, "");
    case 3: return redis_fail(MZ_PERMANENT, "redis-limit", "", error.text, "");
    default: return redis_fail(MZ_PERMANENT, "redis-invalid", "", error.text, "");
  }
}

static bool contains(mz_text text, const char *part) {
  for (size_t at = 0; at < text.size; at++) {
    if (mz_starts_with(mz_without(text, at), part)) return true;
  }
  return false;
}

static bool has_code(mz_text text, const char *code) {
  // Before Redis 7, a script wraps the code: `ERR Error running script ...: -OOM ...`.
  char wrapped[sizeof " -CLUSTERDOWN "] = " -";
  strcat(strcat(wrapped, code), " ");
  mz_text first = {text.data, mz_find(text, 0, ' ')};
  return mz_same(first, mz_str(code)) || contains(text, wrapped);
}

mz_result mz_redis_check(const mz_redis_reply *reply) {
  if (reply->type != MZ_REDIS_ERROR) return NULL;
  mz_text text = reply->text;
  const char *replied = "Redis replied: ";
  if (has_code(text, "OOM")) {
    return mz_fail(MZ_RETRYABLE, "redis-out-of-memory",
                   "Redis has reached maxmemory; raise it, or delete keys");
  }
  for (size_t i = 0; i < sizeof TRANSIENT / sizeof *TRANSIENT; i++) {
    if (has_code(text, TRANSIENT[i])) {
      return redis_fail(MZ_RETRYABLE, "redis-unavailable", replied, text, "");
    }
  }
  if (has_code(text, "NOPERM") || contains(text, "ACL failure") ||
      contains(text, "user executing the script")) {
    return redis_fail(MZ_PERMANENT, "redis-denied", replied, text,
                      "; `mz-wasm-sink check` prints the ACL that the sink needs");
  }
  return redis_fail(MZ_PERMANENT, "redis-refused", replied, text, "");
}

static mz_result check_all(const mz_redis_reply *replies, size_t count) {
  const mz_redis_reply *error = NULL;
  for (size_t i = 0; i < count; i++) {
    if (replies[i].type != MZ_REDIS_ERROR) continue;
    error = &replies[i];
    // EXECABORT only says that another command of the transaction was refused.
    if (!has_code(error->text, "EXECABORT")) break;
  }
  return error == NULL ? NULL : mz_redis_check(error);
}

// ---- Commands ----------------------------------------------------------------------------------

static void *allocate(size_t count, size_t size) {
  return mz_checked(calloc(count > 0 ? count : 1, size));
}

// Takes `count` replies from values in prefix order. The elements of each array get adjacent places
// from `*unused`.
static const mz_redis_reply *nest(const redis_value **values, size_t count,
                                  mz_redis_reply **unused) {
  mz_redis_reply *replies = *unused;
  *unused += count;
  for (mz_redis_reply *reply = replies; reply < replies + count; reply++) {
    const redis_value *value = (*values)++;
    reply->type = (mz_redis_type)value->type;
    switch (reply->type) {
      case MZ_REDIS_NIL: break;
      case MZ_REDIS_INT: reply->integer = value->of.integer; break;
      case MZ_REDIS_STRING:
      case MZ_REDIS_ERROR: reply->text = value->of.text; break;
      case MZ_REDIS_ARRAY:
        reply->count = value->of.count;
        reply->items = nest(values, reply->count, unused);
        break;
    }
  }
  return replies;
}

static mz_result send_commands(bool is_transaction, const char *connection,
                               const mz_redis_command *commands, size_t count,
                               const mz_redis_reply **replies) {
  size_t total = 0;
  for (size_t i = 0; i < count; i++) total += commands[i].count;
  redis_command *lowered = allocate(count, sizeof *lowered);
  redis_argument *arguments = allocate(total, sizeof *arguments), *next = arguments;
  for (size_t i = 0; i < count; i++) {
    lowered[i] = (redis_command){next, commands[i].count};
    for (size_t j = 0; j < commands[i].count; j++) {
      *next++ = (redis_argument){true, commands[i].items[j]};
    }
  }

  redis_result result;
  mz_begin_replies();
  if (is_transaction) {
    mz_host_redis_transaction(connection, strlen(connection), lowered, count, &result);
  } else {
    mz_host_redis_pipeline(connection, strlen(connection), lowered, count, &result);
  }
  mz_end_replies();
  free(arguments);
  free(lowered);
  if (replies != NULL) *replies = NULL;
  if (result.is_error) return redis_error(result.of.error);

  static mz_redis_reply *nodes;
  free(nodes);
  mz_redis_reply *unused = nodes = allocate(result.of.values.count, sizeof *nodes);
  nest(&result.of.values.items, count, &unused);
  if (replies != NULL) *replies = nodes;
  return check_all(nodes, count);
}

mz_result mz_redis_pipeline(const char *connection, const mz_redis_command *commands, size_t count,
                            const mz_redis_reply **replies) {
  return send_commands(false, connection, commands, count, replies);
}

mz_result mz_redis_transaction(const char *connection, const mz_redis_command *commands,
                               size_t count, const mz_redis_reply **replies) {
  return send_commands(true, connection, commands, count, replies);
}

mz_result mz_redis_run(const char *connection, mz_redis_command command,
                       const mz_redis_reply **reply) {
  return mz_redis_pipeline(connection, &command, 1, reply);
}

mz_result mz_redis_is_cluster(const char *connection, bool *is_cluster) {
  redis_result result;
  mz_host_redis_is_cluster(connection, strlen(connection), &result);
  if (result.is_error) return redis_error(result.of.error);
  *is_cluster = result.of.is_cluster;
  return NULL;
}

void mz_redis_declare_acl(const char *connection, const mz_text *rules, size_t count) {
  mz_host_redis_declare_acl(connection, strlen(connection), rules, count);
}
