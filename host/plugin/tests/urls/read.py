"""Prints what Python sends for each URL in the JSON list `URLS`: server and path, or null."""

import http.client
import json
import os
import urllib.request


class Recorder:
    """A socket that keeps what is sent."""

    def __init__(self):
        self.sent = b""

    def sendall(self, data):
        self.sent += data


def read(text):
    try:
        request = urllib.request.Request(text)
        kinds = {"http": http.client.HTTPConnection, "https": http.client.HTTPSConnection}
        connection = kinds[request.type](request.host)
        connection.sock = Recorder()
        connection.request("GET", request.selector)
        line = connection.sock.sent.split(b"\r\n")[0].decode("latin-1")
        path = line.removeprefix("GET ").removesuffix(" HTTP/1.1")
        return [f"{request.type}://{connection.host}:{connection.port}", path]
    except Exception:
        return None


print(json.dumps([read(text) for text in json.loads(os.environ["URLS"])]))
