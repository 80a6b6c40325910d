// Materialize views in an HTTP key-value store, with the SDK for C.
//
// Every change of the store names the version that it was made for. So one compare-and-set covers
// rows and checkpoint, and a worker that was overtaken changes nothing any more.
#include <mz_sink.h>

#include <string>
#include <string_view>

// Most bytes of rows in one request, and of one row.
constexpr size_t most = 256 << 10;

static const mz_context *context;
static mz_store store;
static std::string stored;

static std::string_view view_of(mz_text text) { return {text.data, text.size}; }
static mz_text text_of(std::string_view text) { return {text.data(), text.size()}; }

// Text that is freed at the end of its scope.
struct Buffer : mz_buffer {
  Buffer() : mz_buffer{} {}
  Buffer(const Buffer &) = delete;
  ~Buffer() { mz_free(this); }
  std::string_view view() const { return view_of(mz_text_of(this)); }
};

static std::string setting(const char *name) {
  Buffer value;
  mz_add_unquoted(&value, mz_field(context->config, name));
  return std::string(value.view());
}

static std::string quoted(std::string_view text) {
  Buffer json;
  mz_add_json(&json, text_of(text));
  return std::string(json.view());
}

static mz_result patch(std::string_view body) {
  return mz_change(&store, "PATCH", "", text_of(body));
}

mz_description sink_describe() {
  const char *schema = R"({"type": "object", "additionalProperties": false,
    "properties": {"url": {"type": "string"}, "store": {"type": "string"}},
    "required": ["url", "store"]})";
  return {"kv", "0.1.0", MZ_CONVERGENT, MZ_UPSERT, true, schema};
}

mz_result sink_open(const mz_context *opened, mz_text *checkpoint) {
  context = opened;
  mz_clear(&store.url);
  mz_add_text(&store.url, text_of(setting("url") + "/stores/"));
  mz_add_url(&store.url, text_of(setting("store")));
  return sink_checkpoint(checkpoint);
}

mz_result sink_checkpoint(mz_text *checkpoint) {
  mz_response response;
  MZ_TRY(mz_read(&store, "/checkpoint", &response));
  if (response.status == 404) return nullptr;
  Buffer text;
  mz_add_unquoted(&text, response.body);
  stored = text.view();
  *checkpoint = text_of(stored);
  return nullptr;
}

mz_result sink_write(const mz_batch *batch, mz_text expected, mz_text next) {
  mz_text found{};
  MZ_TRY(sink_checkpoint(&found));
  if (!mz_same(found, expected)) return mz_conflict(found);
  for (size_t i = 0; i < batch->snapshot_of.count; i++) {
    std::string name(view_of(context->views[batch->snapshot_of.views[i]].name));
    MZ_TRY(patch("{\"delete_prefix\":[" + quoted(name + "/[") + "]}"));
  }
  for (std::string body;;) {
    mz_rows rows;
    MZ_TRY(mz_pull_json(batch, most, &rows));
    if (rows.rest.data == nullptr) break;
    body = "{\"set\":{";
    for (mz_row row; mz_next_row(&rows, &row);) {
      const mz_view &view = context->views[row.view];
      Buffer key;
      mz_add_text(&key, view.name);
      mz_add(&key, "/");
      mz_add_key(&key, &view, &row);
      if (body.back() != '{') body += ',';
      body += quoted(key.view());
      body += ':';
      bool is_too_large = row.json.size > most;
      if (is_too_large) {
        const char *message = "the row has more than 256 KiB";
        MZ_TRY(mz_reject(batch, row.position, "too-large", message));
      }
      // A key without a value is deleted.
      body += is_too_large || row.is_delete ? "null" : view_of(row.json);
    }
    MZ_TRY(patch(body += "}}"));
  }
  return patch("{\"set\":{\"checkpoint\":" + quoted(view_of(next)) + "}}");
}

void sink_close() {}
