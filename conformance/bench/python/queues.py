"""Sends a view to SQS or Pub/Sub with psycopg and the vendor's client, in the sinks' order and format."""

import json
import os
from collections import defaultdict
from collections.abc import Callable
from hashlib import sha256
from pathlib import Path
from typing import Any

import psycopg

SERVICE, ORIGIN, QUEUE = os.environ["SERVICE"], os.environ["ORIGIN"], os.environ["QUEUE"]
ORDERING_KEYS = 32

# The digest of the row's key, the attributes and the body.
Message = tuple[str, dict[str, str], str]
Send = Callable[[list[Message]], None]


def sqs() -> Send:
    import boto3

    client = boto3.client(
        "sqs", endpoint_url=ORIGIN, region_name="us-east-1", aws_access_key_id="bench", aws_secret_access_key="bench"
    )

    def send(messages: list[Message]) -> None:
        for start in range(0, len(messages), 10):
            entries = [
                {
                    "Id": str(index),
                    "MessageBody": body,
                    "MessageGroupId": digest,
                    "MessageDeduplicationId": attributes["idempotency_key"],
                    "MessageAttributes": {k: {"DataType": "String", "StringValue": v} for k, v in attributes.items()},
                }
                for index, (digest, attributes, body) in enumerate(messages[start : start + 10])
            ]
            if client.send_message_batch(QueueUrl=ORIGIN + QUEUE, Entries=entries).get("Failed"):
                raise RuntimeError("an entry failed")

    return send


def pubsub() -> Send:
    import grpc
    from google.auth.credentials import AnonymousCredentials
    from google.pubsub_v1 import PublisherClient, PublishRequest
    from google.pubsub_v1.services.publisher import transports

    host = ORIGIN.removeprefix("http://")
    transport: Any
    if os.environ["TRANSPORT"] == "grpc":
        transport = transports.PublisherGrpcTransport(channel=grpc.insecure_channel(host))
    else:
        transport = transports.PublisherRestTransport(host=host, url_scheme="http", credentials=AnonymousCredentials())
    client = PublisherClient(transport=transport)

    def send(messages: list[Message]) -> None:
        groups = defaultdict(list)
        for digest, attributes, body in messages:
            key = f"bench/{int(digest[:16], 16) % ORDERING_KEYS}"
            groups[key].append({"data": body.encode(), "attributes": attributes, "ordering_key": key})
        for group in groups.values():
            for start in range(0, len(group), 1000):
                # The plain protobuf class is much faster than its wrapper.
                request = PublishRequest.pb()(topic=QUEUE.removeprefix("/v1/"), messages=group[start : start + 1000])
                client.publish(request=PublishRequest.wrap(request))

    return send


def message(time: int, row: dict[str, Any]) -> Message:
    digest = sha256(f"bench\n{row['id']}".encode()).hexdigest()
    attributes = {"view": "bench", "op": "put", "idempotency_key": sha256(f"{digest}{time}".encode()).hexdigest()}
    event = {**attributes, "timestamp": time, "count": 1, "snapshot": True, "row": row}
    return digest, attributes, json.dumps(event, default=str)


def main() -> None:
    send = sqs() if SERVICE == "sqs" else pubsub()
    has_sent = False
    with psycopg.connect(os.environ["MATERIALIZE_URL"], autocommit=True) as connection:
        cursor = psycopg.ClientCursor(connection)
        cursor.execute("BEGIN")
        cursor.execute("DECLARE c CURSOR FOR SUBSCRIBE bench ENVELOPE UPSERT (KEY (id)) WITH (PROGRESS)")
        while True:
            rows = cursor.execute("FETCH 10000 c WITH (timeout = '100ms')").fetchall()
            names = [column.name for column in cursor.description or []][3:]
            messages = [message(int(row[0]), dict(zip(names, row[3:], strict=True))) for row in rows if not row[1]]
            send(messages)
            has_sent = has_sent or bool(messages)
            if has_sent and rows and rows[-1][1]:
                Path(os.environ["CHECKPOINT"]).write_text(f'{{"frontier":"{rows[-1][0]}"}}')


main()
