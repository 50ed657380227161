"""Fills matches while servers and nodes are killed, and checks that no player and no server is lost or used twice.

soak.py PATH_OF_HEADCOUNT MATCHES
"""

import logging
import signal
import sys
from collections import Counter
from contextlib import ExitStack
from multiprocessing.pool import ThreadPool

from demo import SEEDS, TIMEOUT_SECONDS, Node, Server, check
from lobby import find_match

SERVERS = 8
WAITING_PLAYERS = 40
PLAYERS_PER_KILL = 40


def run(stack: ExitStack, matches: int) -> None:
    nodes = [Node(stack, f"n{at}", address) for at, address in enumerate(SEEDS)]
    ports = [node.port for node in nodes]

    def start_server(number: int) -> Server:
        return Server(stack, f"s{number}", nodes[number % 3 :] + nodes[: number % 3])

    def play(number: int) -> tuple[str, str]:
        return f"p{number}", find_match(ports[number % 3 :] + ports[: number % 3], f"p{number}", 0)["id"]

    servers = [start_server(number) for number in range(SERVERS)]
    threads = stack.enter_context(ThreadPool(WAITING_PLAYERS))
    results = threads.imap_unordered(play, range(2 * matches))
    found: dict[str, str] = {}
    kills = 0
    while len(found) < 2 * matches:
        found.update([results.next(TIMEOUT_SECONDS)])
        if len(found) % PLAYERS_PER_KILL == PLAYERS_PER_KILL // 2:
            servers[-SERVERS].process.kill()
            servers.append(start_server(len(servers)))
            at = kills % 3
            nodes[at].process.kill()
            nodes[at].process.wait()
            nodes[at] = Node(stack, f"n{at}", SEEDS[at], ports[at])
            kills += 1
    sizes = Counter(Counter(found.values()).values())
    check(f"{matches} matches are filled through {kills} kills of a server and a node", sizes, {2: matches})
    listed = [(player, match) for server in servers for match, *players in server.matches() for player in players]
    check("no server has a player who was sent elsewhere", [one for one in listed if found[one[0]] != one[1]], [])

    last = threads.map_async(lambda number: find_match(ports, f"q{number}", 3600)["address"], range(2 * SERVERS), 1)
    check("every running server still gets a match", len(set(last.get(TIMEOUT_SECONDS))), SERVERS)


if __name__ == "__main__":
    logging.disable(logging.WARNING)  # of each reconnect
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with ExitStack() as processes:
        run(processes, int(sys.argv[2]))
