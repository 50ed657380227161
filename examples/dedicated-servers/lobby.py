"""The players' backend: it queues a player, and returns the match with its server's address."""

import json
import time
import uuid
from typing import Any

from owner import Owner

POOL = json.dumps({"name": "duel", "seats": 2, "teams": 2, "overlapping": ["region"]})
POLL_SECONDS = 0.1


def find_match(ports: list[int], player: str, match_seconds: float) -> dict[str, Any]:
    cluster = Owner([("127.0.0.1", port) for port in ports], lambda _: None)
    attributes = {"region": ["us", "eu"], "seconds": match_seconds}
    ticket = json.dumps({"players": [player], "rating": 1500, "attributes": attributes})
    ticket_id = str(uuid.uuid4())
    while True:
        # The same command keeps the ticket in the queue, and continues it on another node.
        reply: dict[str, Any] = json.loads(cluster.call("MATCH", "QUEUE", "arena", ticket_id, POOL, ticket))
        if reply["state"] == "failed":
            raise RuntimeError(reply["message"])
        if reply["state"] == "matched":
            return reply
        time.sleep(POLL_SECONDS)
