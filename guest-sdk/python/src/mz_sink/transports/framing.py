"""Reads the HTTP/1.1 framing that a library has written."""

from __future__ import annotations

import io

Headers = list[tuple[str, str]]


def read_headers(stream: io.BytesIO) -> Headers:
    headers = []
    while line := stream.readline().decode("latin-1").rstrip("\r\n"):
        name, _, value = line.partition(":")
        headers.append((name, value.strip()))
    return headers


def read_chunks(stream: io.BytesIO) -> bytes:
    """Reads a chunked body, up to its trailers."""
    chunks = []
    while size := int(stream.readline().partition(b";")[0], 16):
        chunks.append(stream.read(size))
        stream.readline()
    return b"".join(chunks)
