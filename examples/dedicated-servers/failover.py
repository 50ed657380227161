"""Checks that a subscriber sees no player leave during a crash, a freeze, a rolling restart and an idle minute.

failover.py PATH_OF_HEADCOUNT
"""

import signal
import sys
import time
from contextlib import ExitStack

from demo import HOST, SEEDS, TIMEOUT_SECONDS, Node, Server, Subscriber, check, until

PLAYERS_PER_SERVER = 20
IDLE_SECONDS = 60


class Game:
    """Three nodes, a server with players on each, and a subscriber on a fourth node that never fails."""

    def __init__(self, stack: ExitStack) -> None:
        self.stack = stack
        self.nodes = [Node(stack, f"n{at}", address) for at, address in enumerate(SEEDS)]
        self.observer = Node(stack, "observer", f"{HOST}:0")
        self.subscriber = Subscriber(self.observer)
        self.servers = {f"s{at}": Server(stack, f"s{at}", self.nodes[at:] + self.nodes[:at]) for at in range(3)}
        self.players = 0
        self.join("the players join", PLAYERS_PER_SERVER)

    def join(self, what: str, players_per_server: int = 1) -> None:
        """Checks that these joins are the subscriber's next changes."""
        joins = []
        for name, server in players_per_server * list(self.servers.items()):
            server.send(f"join p{self.players}")
            joins.append(f"+p{self.players}@{name}")
            self.players += 1
        self.subscriber.expect(what, *joins)

    def mark(self, at: int) -> None:
        """Adds a client that never reconnects, so its leave marks the end of the node's grace period."""
        self.nodes[at].client.execute_command("TRACK", "players", "marker", f"n{at}")
        self.subscriber.expect(f"a marker joins through n{at}", f"+marker@n{at}")

    def expect_only_marker_to_leave(self, what: str, at: int) -> None:
        self.subscriber.expect(f"{what}, and only the marker leaves", f"-marker@n{at}")
        self.join("each server still tracks new players")

    def restart(self, at: int) -> None:
        self.nodes[at].process.wait(TIMEOUT_SECONDS)
        self.nodes[at] = Node(self.stack, f"n{at}", SEEDS[at], self.nodes[at].port)

    def wait_for_all_nodes(self) -> None:
        nodes = [*self.nodes, self.observer]
        until("all nodes are up", lambda: all(node.client.info()["headcount_nodes_up"] == len(nodes) for node in nodes))

    def check_totals(self) -> None:
        client = self.observer.client
        players = {player for player, *_ in client.execute_command("PRESENCES", "players")} - {"marker"}
        check("all players are listed", len(players), self.players)
        check("all servers are registered", sorted(client.hkeys("servers")), list(self.servers))


def run(game: Game) -> None:
    game.mark(0)
    game.nodes[0].process.kill()
    game.expect_only_marker_to_leave("n0 crashes", 0)
    game.restart(0)

    game.mark(1)
    game.nodes[1].process.send_signal(signal.SIGSTOP)
    game.join("players join while n1 is frozen")
    game.expect_only_marker_to_leave("n1 stays frozen", 1)
    # The marker would reappear with its node.
    game.observer.client.execute_command("TRACK", "players", "marker", "observer")
    game.subscriber.expect("the marker is replaced", "+marker@observer")
    game.observer.client.execute_command("UNTRACK", "players", "marker")
    game.subscriber.expect("the marker is removed", "-marker@observer")
    game.nodes[1].process.send_signal(signal.SIGCONT)
    game.wait_for_all_nodes()
    game.join("n1 resumes, and nobody leaves")

    # In this order, the servers move to the node that restarts next.
    for at in (2, 0):
        game.nodes[at].process.terminate()
        game.restart(at)
    game.mark(1)
    game.nodes[1].process.terminate()
    game.restart(1)
    game.expect_only_marker_to_leave("all nodes restart in turn", 1)

    time.sleep(IDLE_SECONDS)
    game.join("nobody leaves during an idle minute")
    game.check_totals()


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with ExitStack() as processes:
        run(Game(processes))
