"""Checks that no player leaves when a node is cut off from its peers, but still answers its clients.

partition.py PATH_OF_HEADCOUNT

Only the C# server passes this. It needs Linux with user namespaces, iproute2 and nftables.
"""

import ctypes
import os
import re
import signal
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from demo import Node, check
from failover import Game

CLONE_NEWUSER = 0x10000000
CLONE_NEWNET = 0x40000000


def enter_network_namespace() -> None:
    """Keeps the packet filter from affecting other programs."""
    user = os.geteuid()
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWUSER | CLONE_NEWNET) != 0:
        sys.exit(f"cannot create a network namespace: {os.strerror(ctypes.get_errno())}")
    Path("/proc/self/uid_map").write_text(f"0 {user} 1")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


def drop(packets: str) -> None:
    rules = f"table ip partition {{ chain input {{ type filter hook input priority 0; {packets} drop; }}; }}"
    subprocess.run(["nft", rules], check=True)


def cut_off(game: Game, node: Node) -> None:
    """All nodes share one address, so this blocks all new links, and then the ports of this node's links."""
    redis_ports = ",".join(str(each.port) for each in [*game.nodes, game.observer])
    drop(f"tcp flags == syn tcp dport != {{ {redis_ports} }}")
    sockets = subprocess.check_output(["ss", "--all", "--numeric", "--tcp", "--processes"], text=True)
    ports = ",".join(set(re.findall(rf":(\d+) .*pid={node.process.pid},", sockets)) - {str(node.port)})
    drop(f"th sport {{ {ports} }}")
    drop(f"th dport {{ {ports} }}")


def run(game: Game) -> None:
    game.wait_for_all_nodes()
    game.mark(0)
    cut_off(game, game.nodes[0])
    game.expect_only_marker_to_leave("n0 is cut off", 0)
    check("n0 still answers, and is alone", game.nodes[0].client.info()["headcount_nodes_up"], 1)
    subprocess.run(["nft", "delete table ip partition"], check=True)
    game.wait_for_all_nodes()
    game.check_totals()


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    enter_network_namespace()
    with ExitStack() as processes:
        run(Game(processes))
