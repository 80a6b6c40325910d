//! Materialize views in an HTTP key-value store, with the SDK for C.
//!
//! Every change of the store names the version that it was made for. So one compare-and-set covers
//! rows and checkpoint, and a worker that was overtaken changes nothing any more.

const mz = @import("mz");

/// Most bytes of rows in one request, and of one row.
const most = 256 << 10;

var context: *const mz.mz_context = undefined;
var store: mz.mz_store = .{};
/// The body of a request, and a part of it.
var body: mz.mz_buffer = .{};
var part: mz.mz_buffer = .{};

export fn sink_describe() mz.mz_description {
    return .{
        .name = "kv",
        .version = "0.1.0",
        .guarantee = mz.MZ_CONVERGENT,
        .envelope = mz.MZ_UPSERT,
        .netted = true,
        .config_schema =
        \\{"type": "object", "additionalProperties": false, "required": ["url", "store"],
        \\ "properties": {"url": {"type": "string"}, "store": {"type": "string"}}}
        ,
    };
}

export fn sink_open(opened: *const mz.mz_context, found: *mz.mz_text) mz.mz_result {
    context = opened;
    mz.mz_clear(&store.url);
    _ = mz.mz_add_unquoted(&store.url, mz.mz_field(opened.config, "url"));
    mz.mz_add(&store.url, "/stores/");
    mz.mz_clear(&part);
    _ = mz.mz_add_unquoted(&part, mz.mz_field(opened.config, "store"));
    mz.mz_add_url(&store.url, mz.mz_text_of(&part));
    return sink_checkpoint(found);
}

export fn sink_checkpoint(found: *mz.mz_text) mz.mz_result {
    var response: mz.mz_response = .{};
    if (mz.mz_read(&store, "/checkpoint", &response)) |failure| return failure;
    if (response.status == 404) return null;
    mz.mz_clear(&part);
    _ = mz.mz_add_unquoted(&part, response.body);
    found.* = mz.mz_text_of(&part);
    return null;
}

export fn sink_write(batch: *const mz.mz_batch, expected: mz.mz_text, next: mz.mz_text) mz.mz_result {
    var found: mz.mz_text = .{};
    mz.mz_clear(&body);
    if (sink_checkpoint(&found)) |failure| return failure;
    if (!mz.mz_same(found, expected)) return mz.mz_conflict(found);
    for (0..batch.snapshot_of.count) |index| {
        mz.mz_clear(&part);
        mz.mz_add_text(&part, context.views[batch.snapshot_of.views[index]].name);
        mz.mz_add(&part, "/[");
        mz.mz_add(&body, "{\"delete_prefix\":[");
        mz.mz_add_json(&body, mz.mz_text_of(&part));
        if (patch("]}")) |failure| return failure;
    }
    while (true) {
        var rows: mz.mz_rows = .{};
        var row: mz.mz_row = .{};
        if (mz.mz_pull_json(batch, most, &rows)) |failure| return failure;
        if (rows.rest.data == null) break;
        mz.mz_add(&body, "{\"set\":{");
        var comma: [*:0]const u8 = "";
        while (mz.mz_next_row(&rows, &row)) : (comma = ",") {
            mz.mz_add(&body, comma);
            if (add(batch, &row)) |failure| return failure;
        }
        if (patch("}}")) |failure| return failure;
    }
    mz.mz_add(&body, "{\"set\":{\"checkpoint\":");
    mz.mz_add_json(&body, next);
    return patch("}}");
}

export fn sink_close() void {}

fn add(batch: *const mz.mz_batch, row: *const mz.mz_row) mz.mz_result {
    const view = &context.views[row.view];
    mz.mz_clear(&part);
    mz.mz_add_text(&part, view.name);
    mz.mz_add(&part, "/");
    mz.mz_add_key(&part, view, row);
    mz.mz_add_json(&body, mz.mz_text_of(&part));
    mz.mz_add(&body, ":");
    const is_too_large = row.json.size > most;
    if (is_too_large) {
        const message = "the row has more than 256 KiB";
        if (mz.mz_reject(batch, row.position, "too-large", message)) |failure| return failure;
    }
    // A key without a value is deleted.
    const is_gone = is_too_large or row.is_delete;
    mz.mz_add_text(&body, if (is_gone) mz.mz_str("null") else row.json);
    return null;
}

/// Sends the body with this end, and empties it.
fn patch(end: [*:0]const u8) mz.mz_result {
    mz.mz_add(&body, end);
    defer mz.mz_clear(&body);
    return mz.mz_change(&store, "PATCH", "", mz.mz_text_of(&body));
}
