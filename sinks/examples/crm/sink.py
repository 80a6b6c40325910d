from typing import TypedDict

from mz_sink import Change, KeyedSink, Page, View, http


class Account(TypedDict):
    email: str
    plan: str | None
    seats: int


class Crm(KeyedSink):
    name = "crm"
    settings = {"url": str}
    row_type = Account
    never_deletes = True

    def put(self, rows: list[Change[Account]]) -> None:
        # The CRM takes 100 contacts in a request.
        for start in range(0, len(rows), 100):
            self.update(rows[start : start + 100])

    def update(self, rows: list[Change[Account]]) -> None:
        url, emails = self.config["url"], [change.row["email"] for change in rows]
        found = http.post(f"{url}/search", json=emails).raise_for_status().json()
        ids = {contact["email"]: contact["id"] for contact in found}
        updates = []
        for change in rows:
            row = change.row
            if row["email"] in ids:
                updates.append({"id": ids[row["email"]], "plan": row["plan"], "seats": row["seats"]})
            else:
                self.wait_for_record(change)
        http.patch(url, json=updates).raise_for_status()

    def list(self, view: View, after: str | None, limit: int) -> Page:
        query = {"after": after or 0, "limit": limit}
        page = http.get(self.config["url"], params=query).raise_for_status().json()
        return Page(page["contacts"], page["next"])
