// The tests of Redis, which `sdk_test.c` includes.
#include "../mz_redis.c"

// The fake server. `ECHO` replies with its argument, `FAIL` fails with the `redis-error` whose
// position is its argument, `NEST` replies with [[7, []], nil], and anything else is an error reply.
void mz_host_redis_pipeline(const char *connection, size_t size, const redis_command *commands,
                            size_t count, redis_result *result) {
  CHECK(mz_same((mz_text){connection, size}, mz_str("main")));
  redis_value *values = cabi_realloc(NULL, 0, 8, 5 * count * sizeof *values), *next = values;
  for (size_t i = 0; i < count; i++) {
    mz_text name = commands[i].items[0].text;
    mz_text last = commands[i].items[commands[i].count - 1].text;
    if (mz_same(name, mz_str("FAIL"))) {
      *result = (redis_result){1, .of.error = {(uint8_t)number(last), given("why")}};
      return;
    }
    if (mz_same(name, mz_str("NEST"))) {
      *next++ = (redis_value){MZ_REDIS_ARRAY, .of.count = 2};
      *next++ = (redis_value){MZ_REDIS_ARRAY, .of.count = 2};
      *next++ = (redis_value){MZ_REDIS_INT, .of.integer = 7};
      *next++ = (redis_value){MZ_REDIS_ARRAY, .of.count = 0};
      *next++ = (redis_value){.type = MZ_REDIS_NIL};
    } else {
      char *copy = memcpy(cabi_realloc(NULL, 0, 1, last.size), last.data, last.size);
      uint8_t type = mz_same(name, mz_str("ECHO")) ? MZ_REDIS_STRING : MZ_REDIS_ERROR;
      *next++ = (redis_value){type, .of.text = {copy, last.size}};
    }
  }
  *result = (redis_result){.of.values = {values, (size_t)(next - values)}};
}
void mz_host_redis_transaction(const char *connection, size_t size, const redis_command *commands,
                               size_t count, redis_result *result) {
  mz_host_redis_pipeline(connection, size, commands, count, result);
}
void mz_host_redis_is_cluster(const char *connection, size_t size, redis_result *result) {
  CHECK(connection[size] == 0);
  *result = (redis_result){.of.is_cluster = 1};
}
void mz_host_redis_declare_acl(const char *connection, size_t size, const mz_text *rules,
                               size_t count) {
  CHECK(connection[size] == 0 && count == 1 && mz_same(rules[0], mz_str("+set")));
}

static bool is_error(mz_result result, mz_kind kind, const char *code) {
  return result != NULL && result->error.kind == kind &&
         mz_same(result->error.of.failure.code, mz_str(code));
}

static void test_redis_replies(void) {
  static char large[5000] = "a\0\xff";
  const mz_redis_reply *replies;
  mz_redis_command commands[] = {
      MZ_REDIS_COMMAND(mz_str("NEST")),
      MZ_REDIS_COMMAND(mz_str("ECHO"), {large, sizeof large}),
  };
  CHECK(mz_redis_pipeline("main", commands, 2, &replies) == NULL);
  const mz_redis_reply *inner = &replies[0].items[0];
  CHECK(replies[0].count == 2 && replies[0].items[1].type == MZ_REDIS_NIL);
  CHECK(inner->count == 2 && inner->items[0].integer == 7);
  CHECK(inner->items[1].type == MZ_REDIS_ARRAY && inner->items[1].count == 0);

  // A reply can be an argument of the next command, as the cursor of SCAN is.
  const mz_redis_reply *reply = &replies[1];
  for (int i = 0; i < 3; i++) {
    CHECK(mz_redis_run("main", MZ_REDIS_COMMAND(mz_str("ECHO"), reply->text), &reply) == NULL);
    CHECK(mz_same(reply->text, (mz_text){large, sizeof large}));
  }
  CHECK(mz_redis_pipeline("main", NULL, 0, NULL) == NULL);

  bool is_cluster = false;
  CHECK(mz_redis_is_cluster("main", &is_cluster) == NULL && is_cluster);
  mz_redis_declare_acl("main", (mz_text[]){mz_str("+set")}, 1);
}

static void test_redis_errors(void) {
  const struct { const char *name, *text; mz_kind kind; const char *code; } cases[] = {
      {"ERROR", "OOM command not allowed", MZ_RETRYABLE, "redis-out-of-memory"},
      {"ERROR", "ERR Error running script: -OOM not allowed", MZ_RETRYABLE, "redis-out-of-memory"},
      {"ERROR", "CLUSTERDOWN", MZ_RETRYABLE, "redis-unavailable"},
      {"ERROR", "BUSYGROUP the group exists", MZ_PERMANENT, "redis-refused"},
      {"ERROR", "NOPERM no permissions", MZ_PERMANENT, "redis-denied"},
      {"ERROR", "ERR ACL failure in script", MZ_PERMANENT, "redis-denied"},
      {"FAIL", "0", MZ_PERMANENT, "redis-denied"},
      {"FAIL", "1", MZ_RETRYABLE, "redis-unavailable"},
      {"FAIL", "2", MZ_UNKNOWN, "redis-outcome-unknown"},
      {"FAIL", "3", MZ_PERMANENT, "redis-limit"},
      {"FAIL", "4", MZ_PERMANENT, "redis-invalid"},
  };
  for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
    const mz_redis_reply *reply;
    mz_redis_command command = MZ_REDIS_COMMAND(mz_str(cases[i].name), mz_str(cases[i].text));
    mz_result error = mz_redis_run("main", command, &reply);
    check(is_error(error, cases[i].kind, cases[i].code), cases[i].text, __LINE__);
    CHECK((reply == NULL) == (strcmp(cases[i].name, "FAIL") == 0));
  }

  // An aborted transaction fails with the command that was refused.
  mz_redis_command aborted = MZ_REDIS_COMMAND(mz_str("EXECABORT discarded"));
  mz_redis_command commands[] = {aborted, MZ_REDIS_COMMAND(mz_str("ERR unknown")), aborted};
  CHECK(is_error(mz_redis_transaction("main", commands, 3, NULL), MZ_PERMANENT, "redis-refused"));
  SAYS(last_error.error.of.failure.message, "Redis replied: ERR unknown");
}
