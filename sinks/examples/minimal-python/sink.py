import requests
from mz_sink import Change, KeyedSink, View


class Minimal(KeyedSink):
    name = "minimal"
    settings = {"url": str}
    typed_values = True

    def put(self, rows: list[Change]) -> requests.Response:
        return self.post(set={f"{self.view.name}/{row.id}": row.json_row for row in rows})

    def delete(self, keys: list[Change]) -> requests.Response:
        return self.post(set={f"{self.view.name}/{key.id}": None for key in keys})

    def clear(self, view: View) -> requests.Response:
        return self.post(delete_prefix=[f"{view.name}/"])

    def post(self, **change: object) -> requests.Response:
        return requests.post(self.config["url"], json=change)
