"""Publishes messages with psycopg, in each way in which it sends JSON. Usage: publishing.py DATABASE_URL"""

import json
import sys

import psycopg
from psycopg.types.json import Json, Jsonb

PUBLISH = "select hookgate.publish('order.paid', %s, key => %s)"
ONCE = "select hookgate.publish(topic => 'order.paid', id => %(id)s, key => 'python', payload => %(payload)s)"

with psycopg.connect(sys.argv[1], autocommit=True) as connection:
    with connection.transaction(force_rollback=True):
        connection.execute(PUBLISH, [Jsonb(["rolled back"]), "python"])
    with connection.transaction():
        connection.execute(PUBLISH, [Jsonb(["jsonb"]), "python"])
        connection.execute(PUBLISH, [Json(["json"]), "python"])
        with connection.transaction(force_rollback=True):
            connection.execute(PUBLISH, [Jsonb(["undone"]), "python"])
        connection.execute(PUBLISH, [json.dumps(["text"]), "python"], prepare=True)
        connection.execute(PUBLISH.replace("%s", "%b"), [json.dumps(["binary"]), "python"])
        # This cursor writes the values into the statement, as psycopg2 and Django do.
        psycopg.ClientCursor(connection).execute(PUBLISH, [json.dumps(["it's é"], ensure_ascii=False), "python"])
    for word in ("once", "twice"):
        with connection.transaction():
            connection.execute(ONCE, {"id": "python-17", "payload": Jsonb([word])})
    try:
        connection.execute(PUBLISH, ["not JSON", "python"])
    except psycopg.errors.InvalidParameterValue:
        connection.execute(PUBLISH, [Jsonb(["refused"]), "python"])
