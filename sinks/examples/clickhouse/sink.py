from typing import TypedDict

from mz_sink import Change, KeyedSink, Page, View, http

Customer = TypedDict("Customer", {"id": int, "name": str | None, "country": str})
COLUMNS = "id Int64, name Nullable(String), country FixedString(2), deleted UInt8"
CREATE = f"CREATE TABLE IF NOT EXISTS {{}} ({COLUMNS}) ENGINE = ReplacingMergeTree ORDER BY id"
SELECT = "SELECT id, name, country FROM {} FINAL WHERE NOT deleted %s ORDER BY id LIMIT %d FORMAT JSON"

class ClickHouse(KeyedSink):
    name, row_type, settings = "clickhouse", Customer, {"url": str}

    def sql(self, query: str, data: str = "") -> http.Response:
        table = "`" + self.view.name.replace("\\", "\\\\").replace("`", "\\`") + "`"
        return http.post(self.config["url"], params={"query": query.format(table)}, data=data)

    def create_target(self, view: View) -> http.Response:
        return self.sql(CREATE)

    def remove_target(self, view: View) -> http.Response:
        return self.sql("DROP TABLE IF EXISTS {}")

    def put(self, rows: list[Change]) -> None:
        lines = (row.json if row.op == "put" else f'{{"id":{row.key[0]},"deleted":1}}' for row in rows)
        response = self.sql("INSERT INTO {} FORMAT JSONEachRow", "\n".join(lines))
        if "the value of key" not in response.text:
            response.raise_for_status()
        elif len(rows) == 1:
            self.reject(rows[0], "bad-value", "a value does not fit its ClickHouse column")
        else:
            self.put(rows[: len(rows) // 2])
            self.put(rows[len(rows) // 2 :])

    delete, clear = put, remove_target

    def list(self, view: View, after: str | None, limit: int) -> Page:
        page = self.sql(SELECT % (f"AND id > {int(after)}" if after else "", limit))
        rows = page.json()["data"] if page.raise_for_status(404).ok else []
        return Page(rows, str(rows[-1]["id"]) if len(rows) == limit else None)
