"""Sends each new or changed row of a view to a Matrix room, as a chat message.

A crash or a lost answer can make the sink send a message again. It then has the same transaction id,
by which the server knows that it is already in the room.
"""

from urllib.parse import quote

from mz_sink import Batch, Context, Description, http


class MatrixSink:
    def describe(self) -> Description:
        config = {
            "type": "object",
            "properties": {"server": {"type": "string"}, "room": {"type": "string"}},
            "required": ["server", "room"],
            "additionalProperties": False,
        }
        return Description("matrix", "0.1.0", "at-least-once", "upsert", config=config)

    def open(self, context: Context) -> None:
        server, room = context.config["server"], quote(context.config["room"], safe="")
        self.url = f"{server}/_matrix/client/v3/rooms/{room}/send/m.room.message"

    def checkpoint(self) -> None:
        """The host keeps it."""

    def write(self, batch: Batch, expected: str | None, next: str) -> None:
        for change in batch:
            if change.op == "put" and change.view not in batch.snapshot_of:
                text = ", ".join(f"{name}: {value}" for name, value in change.row.items())
                http.put(
                    f"{self.url}/{change.idempotency_key}",
                    headers={"authorization": "Bearer {{secret:matrix_token}}"},
                    json={"msgtype": "m.text", "body": text},
                ).raise_for_status()
