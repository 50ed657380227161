"""Starts three nodes and four game servers, takes them through failures, and checks what a subscriber sees.

demo.py PATH_OF_HEADCOUNT
"""

import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from multiprocessing.pool import ThreadPool
from pathlib import Path

import redis

from lobby import find_match

HOST = "127.0.0.1"
SEEDS = [f"{HOST}:{port}" for port in (7827, 7828, 7829)]
TIMEOUT_SECONDS = 60


def until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"timed out waiting until {what}")
        time.sleep(0.02)


def check(what: str, actual: object, expected: object) -> None:
    if actual != expected:
        sys.exit(f"FAILED: {what}\n  expected {expected}\n  but got  {actual}")
    print(f"ok  {what}", flush=True)


class Node:
    """A `headcount node` process at one of the seeds' addresses. The system chooses its Redis port by default."""

    def __init__(self, stack: ExitStack, name: str, address: str, port: int = 0) -> None:
        command = [sys.argv[1], "node", "--no-console", "--name", name]
        command += ["--listen", address, "--resp-listen", f"{HOST}:{port}"]
        command += ["--seeds", ",".join(SEEDS), "--join-timeout", "3s", "--save-on-leave=false"]
        log = stack.enter_context(tempfile.NamedTemporaryFile())  # noqa: SIM115
        self.process = stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
        stack.callback(self.process.kill)
        read_log = Path(log.name).read_text
        until(f"node {name} is ready", lambda: self.process.poll() is not None or " by=" in read_log())
        ready = re.search(r"^ready .* resp=[\d.]+:(\d+)", read_log(), re.MULTILINE)
        if ready is None:
            sys.exit(f"node {name} did not start:\n{read_log()}")
        self.port = int(ready[1])
        self.client = redis.Redis(HOST, self.port, decode_responses=True)


class Server:
    """A process of `server.py`, or of the program `GAME_SERVER`, which tries the nodes in the given order."""

    def __init__(self, stack: ExitStack, name: str, nodes: list[Node]) -> None:
        program = os.environ.get("GAME_SERVER")
        command = [program] if program else [sys.executable, str(Path(__file__).with_name("server.py"))]
        command += [name, *(str(node.port) for node in nodes)]
        self.log = stack.enter_context(tempfile.NamedTemporaryFile())  # noqa: SIM115
        self.process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=self.log, text=True))
        stack.callback(self.process.kill)

    def matches(self) -> list[list[str]]:
        """The id and the players of each match that it has started."""
        return [line.split() for line in Path(self.log.name).read_text().splitlines()]

    def send(self, line: str) -> None:
        print(line, file=self.process.stdin, flush=True)


class Subscriber:
    """Receives the joins and leaves of the topic `players`."""

    def __init__(self, node: Node) -> None:
        self.pubsub = node.client.pubsub()
        self.pubsub.subscribe("headcount:presence:players")
        # `subscribe` does not wait for the confirmation, and earlier changes would be missed.
        until("the subscription is confirmed", self.pubsub.get_message)

    def expect(self, what: str, *expected: str) -> None:
        """Checks the next changes, each as `+player@server` or `-player@server`, in any order."""
        changes: list[str] = []

        def receive() -> bool:
            if message := self.pubsub.get_message():
                diff = json.loads(message["data"])
                for sign, players in [("+", diff["joins"]), ("-", diff["leaves"])]:
                    changes.extend(f"{sign}{player}@{one['meta']}" for player in players for one in players[player])
            return len(changes) >= len(expected)

        until(what, receive)
        check(what, sorted(changes), sorted(expected))


def run(stack: ExitStack) -> None:
    a, b, c = (Node(stack, name, address) for name, address in zip("abc", SEEDS, strict=True))
    orders = {"s1": [a, b, c], "s2": [a, c, b], "s3": [b, c, a], "s4": [c, a, b]}
    servers = {name: Server(stack, name, nodes) for name, nodes in orders.items()}
    with ThreadPool(8) as threads:
        found = threads.map_async(lambda number: find_match([(a, b, c)[number % 3].port], f"p{number}", 3600), range(8))
        names = sorted(match["address"].split(".")[0] for match in found.get(TIMEOUT_SECONDS))
    check("eight players queue through three nodes, and each server gets two", names, sorted(2 * list(servers)))

    subscriber = Subscriber(c)
    for player, server in [("alice", "s1"), ("bob", "s1"), ("carol", "s2"), ("dave", "s3"), ("erin", "s4")]:
        servers[server].send(f"join {player}")
    subscriber.expect("five players join", "+alice@s1", "+bob@s1", "+carol@s2", "+dave@s3", "+erin@s4")

    servers["s4"].process.kill()
    subscriber.expect("server s4 is killed, and its player leaves after the grace period", "-erin@s4")
    check("server s4 has disappeared", sorted(c.client.hkeys("servers")), ["s1", "s2", "s3"])

    servers["s3"].send("join alice")
    subscriber.expect("alice moves to s3, and s1 has not noticed", "-alice@s1", "+alice@s3")

    # This client never reconnects, so its leave marks the end of the grace period.
    a.client.execute_command("TRACK", "players", "marker", "nowhere")
    subscriber.expect("a client that will not reconnect joins through node a", "+marker@nowhere")
    a.process.kill()
    subscriber.expect("node a is killed, s1 and s2 reconnect, and only that client leaves", "-marker@nowhere")
    players = [(player, server) for player, server, _ in c.client.execute_command("PRESENCES", "players")]
    check("s1 has not taken alice back", players, [("alice", "s3"), ("bob", "s1"), ("carol", "s2"), ("dave", "s3")])
    check("all three servers are still registered", sorted(c.client.hkeys("servers")), ["s1", "s2", "s3"])

    servers["s1"].send("leave alice")
    servers["s1"].send("quit")
    subscriber.expect("server s1 quits, and only its own player leaves", "-bob@s1")

    # s2 and s3 are still busy. A cluster that restarts without a disk forgets its matches in the same way.
    Server(stack, "s5", [c])
    with ThreadPool(2) as threads:
        found = threads.map_async(lambda player: find_match([c.port], player, 2), ["fay", "gus"])
        c.client.execute_command("MATCH", "END", "arena", found.get(TIMEOUT_SECONDS)[0]["id"])
        found = threads.map_async(lambda player: find_match([c.port], player, 3600), ["hal", "ivy"])
        address = found.get(TIMEOUT_SECONDS)[0]["address"]
    check("the cluster forgets the match of s5, which still gets another", address, "s5.internal:7777")


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with ExitStack() as processes:
        run(processes)
