"""A CRM in memory that assigns its own ids, and the commands with which `test` seeds and cleans it.

    python3 mock_crm.py serve PORT
    python3 mock_crm.py seed|clean URL

Each first segment of a path is a list of contacts.
"""

import json
import sys
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Lock
from typing import Any
from urllib.parse import parse_qsl, urlsplit
from urllib.request import ProxyHandler, Request, build_opener

MAX_CONTACTS = 100
"""The most contacts in a search, an update or a page."""

lists: defaultdict[str, list[dict[str, Any]]] = defaultdict(list)
lock = Lock()


def respond(method: str, target: str, items: list[Any]) -> tuple[int, object]:
    url = urlsplit(target)
    name, _, action = url.path[1:].partition("/")
    contacts = lists[name]
    if (method, action) == ("POST", ""):
        for fields in items:
            contacts.append({"plan": None, "seats": None, **fields, "id": len(contacts) + 1})
        return 201, {}
    if len(items) > MAX_CONTACTS:
        return 400, {"error": "too many contacts"}
    if (method, action) == ("POST", "search"):
        return 200, [contact for contact in contacts if contact["email"] in items]
    if method == "PATCH":
        if not all(1 <= fields["id"] <= len(contacts) for fields in items):
            return 404, {"error": "no such contact"}
        for fields in items:
            contacts[fields["id"] - 1].update(fields)
        return 200, {}
    if method == "GET":
        query = dict(parse_qsl(url.query))
        start = int(query.get("after", 0))
        end = start + min(int(query.get("limit", MAX_CONTACTS)), MAX_CONTACTS)
        return 200, {"contacts": contacts[start:end], "next": str(end) if contacts[end:] else None}
    if method == "DELETE":
        del lists[name]
        return 200, {}
    return 404, {"error": "no such route"}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        items = json.loads(self.rfile.read(int(self.headers.get("content-length", 0))) or "[]")
        with lock:
            status, value = respond(self.command, self.path, items)
            body = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_PATCH = do_DELETE = do_GET


def main(command: str, argument: str) -> None:
    if command == "serve":
        ThreadingHTTPServer(("127.0.0.1", int(argument)), Handler).serve_forever()
        return
    request = Request(argument, method="DELETE")
    if command == "seed":
        (view,) = json.load(sys.stdin)
        contacts = [record["key"] | {"owner": record["marker"]} for record in view["records"]]
        request = Request(argument, json.dumps(contacts).encode())
    build_opener(ProxyHandler({})).open(request).close()


if __name__ == "__main__":
    main(*sys.argv[1:])
