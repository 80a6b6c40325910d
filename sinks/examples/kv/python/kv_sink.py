"""Materialize views in an HTTP key-value store.

Every change of the store names the version that it was made for. So one compare-and-set covers
rows and checkpoint, and a worker that was overtaken changes nothing any more.
"""

import json
from urllib.parse import quote

from mz_sink import Batch, Conflict, Context, Description, Page, View, json_string
from mz_sink.http import VersionedStore

# Most bytes of rows in one request, and of one row.
MOST = 256 << 10


class KvSink:
    def describe(self) -> Description:
        config = {
            "type": "object",
            "properties": {"url": {"type": "string"}, "store": {"type": "string"}},
            "required": ["url", "store"],
            "additionalProperties": False,
        }
        return Description("kv", "0.1.0", "convergent", "upsert", netted=True, config=config)

    def open(self, context: Context) -> str | None:
        url, store = context.config["url"], context.config["store"]
        self.store = VersionedStore(f"{url}/stores/{quote(store, safe='')}")
        self.views = context.views
        return self.checkpoint()

    def checkpoint(self) -> str | None:
        response = self.store.read("/checkpoint")
        return response.json() if response.ok else None

    def write(self, batch: Batch, expected: str | None, next: str) -> None:
        if (found := self.checkpoint()) != expected:
            raise Conflict(found)
        if replaced := [f"{view.name}/[" for view in batch.snapshot_of]:
            self.patch(json.dumps({"delete_prefix": replaced}))
        for changes in batch.chunks(MOST):
            # A chunk that is larger is one row.
            if is_too_large := changes[0].size > MOST:
                batch.reject(changes[0], "too-large", "the row has more than 256 KiB")
            rows = []
            for change in changes:
                key = json_string(f"{change.view.name}/{change.key_text}")
                is_gone = is_too_large or change.op == "delete"
                rows.append(f"{key}:{'null' if is_gone else change.json}")
            self.patch(f'{{"set":{{{",".join(rows)}}}}}')
        self.patch(json.dumps({"set": {"checkpoint": next}}))

    def patch(self, body: str) -> None:
        self.store.change("PATCH", headers={"content-type": "application/json"}, data=body)

    # What follows is optional: read-back for `mz-wasm-sink verify`, and removal for
    # `mz-wasm-sink retire`. wit/world.wit exports both.

    def rows(self, view: View, after: str | None, limit: int) -> Page:
        query = f"?prefix={quote(f'{view.name}/[', safe='')}&limit={limit}"
        response = self.store.read(f"{query}&after={quote(after, safe='')}" if after else query)
        if not response.ok:
            return Page([])
        page = response.json()
        return Page([item["value"] for item in page["items"]], page["next"])

    def belongings(self) -> list[str]:
        return [f"keys {view.name}/*" for view in self.views]

    def retire(self, expected: str, keep_data: bool) -> None:
        if (found := self.checkpoint()) != expected:
            raise Conflict(found)
        prefixes = [] if keep_data else [f"{view.name}/[" for view in self.views]
        self.patch(json.dumps({"delete_prefix": prefixes, "set": {"checkpoint": None}}))
