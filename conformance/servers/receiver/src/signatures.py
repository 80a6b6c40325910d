"""Checks the signatures of webhooks. `REQUESTS` names a JSON file with the secret and the requests."""

import base64
import json
import os
from pathlib import Path

import standardwebhooks

given = json.loads(Path(os.environ["REQUESTS"]).read_text())
webhook = standardwebhooks.Webhook(given["secret"])
for request in given["requests"]:
    try:
        webhook.verify(base64.b64decode(request["body"]), request["headers"])
    except json.JSONDecodeError:
        # The signature is right: the body is read after that, and it has several lines.
        pass
