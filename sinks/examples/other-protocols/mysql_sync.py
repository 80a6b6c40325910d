"""Keeps a MySQL or MariaDB table equal to the view `orders`: `python mysql_sync.py my.cnf`."""

import sys

import pymysql  # type: ignore[import-untyped]
from mz_wasm_sink import subscribe

UPSERT = "INSERT INTO orders (id, state) VALUES (%s, %s) ON DUPLICATE KEY UPDATE state = VALUES(state)"

database = pymysql.connect(read_default_file=sys.argv[1], charset="utf8mb4", autocommit=False)
cursor = database.cursor()


def lock_token() -> str | None:
    cursor.execute("SELECT token FROM resume_token WHERE id = 1 FOR UPDATE")
    return cursor.fetchall()[0][0]


token = lock_token()
database.rollback()
for batch in subscribe(["orders"], key="id", resume=token):
    if batch.first:
        # Discard the parts of an abandoned batch.
        database.rollback()
        if lock_token() != token:
            sys.exit("another copy of this program is writing")
    if "orders" in batch.replace:
        # A new snapshot has no deletes. TRUNCATE would commit the transaction.
        cursor.execute("DELETE FROM orders")
    for change in batch.changes:
        if change.diff > 0:
            cursor.execute(UPSERT, (change.row["id"], change.row["state"]))
        else:
            cursor.execute("DELETE FROM orders WHERE id = %s", (change.row["id"],))
    if batch.token:
        cursor.execute("UPDATE resume_token SET token = %s WHERE id = 1", (batch.token,))
        database.commit()
        token = batch.token
