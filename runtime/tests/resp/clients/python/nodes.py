"""Starts clusters of `headcount` processes on loopback."""

import re
import subprocess
import tempfile
from pathlib import Path

from until import TIMEOUT_SECONDS, until

HOST = "127.0.0.1"
# The credentials that `start-node` sets.
PASSWORD = "default-secret"
USER = {"username": "web", "password": "web-secret"}


def start_nodes(count, add_cleanup):
    """Starts `count` nodes, and registers cleanups that kill them."""
    nodes = []
    for name in "abc"[:count]:
        nodes.append(Node(name, nodes, add_cleanup))
    return nodes


class Node:
    """A node that is ready, with its `address` for other nodes and its `port` for clients."""

    def __init__(self, name, peers, add_cleanup):
        seeds = ["--seeds", ",".join(peer.address for peer in peers), "--require-join"] if peers else []
        command = [Path(__file__).parent.parent / "start-node", name, *seeds]
        with tempfile.NamedTemporaryFile() as log:
            self.process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=log, stderr=log, start_new_session=True
            )
            add_cleanup(self.process.communicate)  # closes the pipe, which kills the node
            read_log = Path(log.name).read_text
            until(lambda: self.process.poll() is not None or " by=" in read_log())
            if self.process.returncode is not None:
                raise AssertionError(f"node {name} did not start:\n{read_log()}")
            until(lambda: "redis://" in read_log())
            self.address = re.search(r"^ready \S+ (\S+) ", read_log(), re.MULTILINE)[1]
            self.port = int(re.search(r"redis://127\.0\.0\.1:(\d+)", read_log())[1])

    def stop(self, signal):
        """Sends a signal, and returns the exit code."""
        self.process.send_signal(signal)
        return self.process.wait(TIMEOUT_SECONDS)
