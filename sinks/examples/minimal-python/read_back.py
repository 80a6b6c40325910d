"""Optional: lets `verify` and `test` read the store."""

from urllib.parse import quote

from mz_sink import Page, View, http

from sink import Minimal


class Listed(Minimal):
    def list(self, view: View, after: str | None, limit: int) -> Page:
        url = f"{self.config['url']}?prefix={quote(view.name)}/&limit={limit}"
        response = http.get(f"{url}&after={quote(after)}" if after else url).raise_for_status(404)
        if not response.ok:
            return Page([])
        page = response.json()
        return Page([item["value"] for item in page["items"]], page["next"])
