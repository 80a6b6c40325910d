from typing import Any, TypedDict

from mz_sink import Change, KeyedSink, Page, View, http

Article = TypedDict("Article", {"id": int, "body": str})

class Chroma(KeyedSink):
    name, row_type = "chroma", Article
    settings = {"url": str, "embeddings_url": str, "model": {"type": "string", "mz:affects": "rows"}}

    def call(self, action: str, **body: object) -> Any:
        found = http.get(f"{self.config['url']}/{self.view.name}").raise_for_status(404)
        if not found.ok and action == "get":
            return {"ids": [], "documents": [], "metadatas": []}
        return http.post(f"{self.config['url']}/{found.raise_for_status().json()['id']}/{action}", json=body).raise_for_status().json()

    def create_target(self, view: View) -> http.Response:
        return http.post(self.config["url"], json={"name": view.name, "get_or_create": True})

    def remove_target(self, view: View) -> None:
        http.delete(f"{self.config['url']}/{view.name}").raise_for_status(404)
    clear = remove_target

    def put(self, rows: list[Change]) -> None:
        stored = self.call("get", ids=[row.key[0] for row in rows])
        texts = {id: text for id, text, tags in zip(stored["ids"], stored["documents"], stored["metadatas"]) if (tags or {}).get("model") == self.config["model"]}
        if new := {row.key[0]: row.row["body"] for row in rows if texts.get(row.key[0]) != row.row["body"]}:
            request = {"model": self.config["model"], "input": [text or " " for text in new.values()]}
            response = http.post(self.config["embeddings_url"], json=request, headers={"authorization": "Bearer {{secret:openai}}"})
            vectors = [item["embedding"] for item in response.raise_for_status().json()["data"]]
            self.call("upsert", ids=[*new], documents=[*new.values()], embeddings=vectors, metadatas=[{"model": request["model"]}] * len(new))

    def delete(self, keys: list[Change]) -> None:
        self.call("delete", ids=[key.key[0] for key in keys])

    def list(self, view: View, after: str | None, limit: int) -> Page:
        page = self.call("get", offset=(offset := int(after or 0)), limit=limit)
        rows = [{"id": id, "body": body} for id, body in zip(page["ids"], page["documents"])]
        return Page(rows, str(offset + limit) if len(rows) == limit else None)
