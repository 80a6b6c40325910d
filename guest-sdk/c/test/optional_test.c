// The tests of the optional exports, which `sdk_test.c` includes.

static void test_array_items(void) {
  mz_text array = given(" [ {\"a\":[1,\"]\"]} , 2,\"\" ]"), item;
  size_t at = 0;
  const char *expected[] = {"{\"a\":[1,\"]\"]}", "2", "\"\""};
  for (size_t i = 0; i < 3; i++) {
    CHECK(mz_next_item(array, &at, &item));
    SAYS(item, expected[i]);
  }
  CHECK(!mz_next_item(array, &at, &item));
  const char *without_items[] = {"[]", "[", "null", "{\"a\":1}", ""};
  for (size_t i = 0; i < 5; i++) {
    at = 0;
    CHECK(!mz_next_item(given(without_items[i]), &at, &item));
  }
}

static void test_optional_results(void) {
  const outcome *ended = mz_end_rows(NULL, &(mz_page){0});
  SAYS(ended->of.page.rows, "[]");
  CHECK(!ended->is_error && !ended->of.page.next.is_some);
  ended = mz_end_rows(NULL, &(mz_page){mz_str("[{}]"), mz_str("cursor")});
  CHECK(ended->of.page.next.is_some);
  SAYS(ended->of.page.next.value, "cursor");
  ended = mz_end_belongings(mz_fail(MZ_PERMANENT, "gone", "why"), &(mz_texts){0});
  CHECK(ended->is_error);
  SAYS(ended->of.error.of.failure.code, "gone");
}
