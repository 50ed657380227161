"""A dedicated game server: it registers as free, waits for a match, and tracks its players.

    server.py NAME PORT..

The ports are the nodes' Redis ports. Lines on standard input stand for players' connections: `join alice` and
`leave alice`. The server quits when its input ends.
"""

import queue
import sys
import threading

from owner import Command, Owner

HEARTBEAT_SECONDS = 0.2


class GameServer:
    def __init__(self, name: str, ports: list[int]) -> None:
        self.name = name
        self.match: str | None = None
        self.players: set[str] = set()
        self.owner = Owner([("127.0.0.1", port) for port in ports], self.restore)

    def restore(self, owner: Owner) -> None:
        """Writes what is true now. Only this server writes its own entries, but others may have taken players."""
        own: list[Command] = [("OWNED", "HSET", "servers", self.name, f"{self.name}.internal:7777")]
        if self.match is None:
            own.append(("OWNED", "SADD", "free", self.name))
        owner.send(own)
        players = sorted(self.players)
        replies = owner.send([("RECLAIM", "TRACK", "players", player, self.name) for player in players])
        self.players -= {player for player, is_reclaimed in zip(players, replies, strict=True) if not is_reclaimed}

    def heartbeat(self) -> None:
        """Asks for a match. Like any command, this also keeps the connection alive."""
        match = self.owner.call("GET", f"match-of:{self.name}")
        if match is not None and self.match is None:
            self.match = match
            self.owner.call("OWNED", "SREM", "free", self.name)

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
        server.heartbeat()
        try:
            line = lines.get(timeout=HEARTBEAT_SECONDS)
        except queue.Empty:
            continue
        match line.split():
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
