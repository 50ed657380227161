"""A dedicated game server: it gets matches from the queue, and tracks its players.

    server.py NAME PORT..

The ports are the nodes' Redis ports. Lines on standard input stand for players' connections: `join alice` and
`leave alice`. The server quits when its input ends.
"""

import json
import queue
import sys
import threading
import time

import redis

from owner import Owner

HEARTBEAT_SECONDS = 0.2


class GameServer:
    def __init__(self, name: str, ports: list[int]) -> None:
        self.name = name
        self.address = f"{name}.internal:7777"
        self.matches: dict[str, float] = {}  # when each ends
        self.players: set[str] = set()
        self.owner = Owner([("127.0.0.1", port) for port in ports], self.restore)

    def restore(self, owner: Owner) -> None:
        """Writes what is true now. Only this server writes its own entries, but others may have taken players."""
        owner.send([("RECLAIM", "HSET", "servers", self.name, self.address)])  # unlike OWNED, also with full memory
        players = sorted(self.players)
        replies = owner.send([("RECLAIM", "TRACK", "players", player, self.name) for player in players])
        self.players -= {player for player, is_reclaimed in zip(players, replies, strict=True) if not is_reclaimed}

    def heartbeat(self) -> None:
        """Waits briefly for a match. This also keeps the connection and the running match alive."""
        for match in [match for match, ends_at in self.matches.items() if ends_at <= time.monotonic()]:
            self.finish(match)
        offer = {"address": self.address, "attributes": {"region": "eu"}, "capacity": 1, "matches": list(self.matches)}
        if reply := self.owner.call("MATCH", "OFFER", "arena", json.dumps(offer), str(HEARTBEAT_SECONDS)):
            assignment = json.loads(reply)
            if self.owner.call("MATCH", "START", "arena", assignment["id"]):
                seconds = assignment["tickets"][0]["attributes"]["seconds"]  # stands for playing the match
                self.matches[assignment["matchId"]] = time.monotonic() + seconds
                print(assignment["matchId"], *(player for team in assignment["teams"] for player in team), flush=True)

    def finish(self, match: str) -> None:
        try:
            self.owner.call("MATCH", "END", "arena", match, json.dumps({"winner": 0}))
        except redis.ResponseError as error:  # the cluster may have lost the match, as in a restart without a disk
            print(f"the result of {match} is lost: {error}", file=sys.stderr)
        del self.matches[match]

    def join(self, player: str) -> None:
        self.owner.call("TRACK", "players", player, self.name)
        self.players.add(player)

    def leave(self, player: str) -> None:
        self.players.discard(player)
        self.owner.call("UNTRACK", "players", player)


def read_lines(lines: queue.Queue[str]) -> None:
    for line in sys.stdin:
        lines.put(line)
    lines.put("quit")


def main() -> None:
    server = GameServer(sys.argv[1], [int(port) for port in sys.argv[2:]])
    lines: queue.Queue[str] = queue.Queue()
    threading.Thread(target=read_lines, args=[lines], daemon=True).start()
    while True:
        if lines.empty():
            server.heartbeat()
            continue
        match lines.get().split():
            case ["join", player]:
                server.join(player)
            case ["leave", player]:
                server.leave(player)
            case ["quit"]:
                server.owner.call("QUIT")
                return
            case _:
                print("expected `join PLAYER`, `leave PLAYER` or `quit`", file=sys.stderr)


if __name__ == "__main__":
    main()
