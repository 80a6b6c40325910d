"""Has the host sign the requests of an AWS client whose access key ID is `{{sign:NAME}}`.

The client signs as usual, with a dummy secret. Its signature is then replaced by the placeholder.
"""

from __future__ import annotations

import io
import re

from mz_sink.transports.framing import Headers, read_chunks, read_headers

SIGNATURE = re.compile(r"AWS4-HMAC-SHA256 Credential=(\{\{sign:[^{}]+\}\})/")
REPLACED = (
    "authorization",
    "x-amz-content-sha256",
    "x-amz-date",
    "x-amz-decoded-content-length",
    "x-amz-security-token",
    "x-amz-trailer",
)


def delegate_signing(headers: Headers, body: bytes) -> tuple[Headers, bytes]:
    """Returns any other request unchanged."""
    values = {name.lower(): value for name, value in headers}
    signature = SIGNATURE.match(values.get("authorization", ""))
    if not signature:
        return headers, body
    kept = [(name, value) for name, value in headers if name.lower() not in REPLACED]
    # The host signs the hash of a plain body, so an `aws-chunked` upload must become one.
    if values.get("x-amz-content-sha256", "").startswith("STREAMING-"):
        stream = io.BytesIO(body)
        body = read_chunks(stream)
        kept = [header for header in kept if header[0].lower() != "content-encoding"]
        kept += [each for each in read_headers(stream) if each[0] != "x-amz-trailer-signature"]
        encodings = map(str.strip, values.get("content-encoding", "").split(","))
        if others := [encoding for encoding in encodings if encoding not in ("", "aws-chunked")]:
            kept.append(("content-encoding", ",".join(others)))
    return [*kept, ("authorization", signature[1])], body
