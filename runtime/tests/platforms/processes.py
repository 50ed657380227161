"""The processes of the checks. Nodes listen on loopback, and are driven through their Redis ports."""

import os
import re
import signal
import socket
import subprocess
import tempfile
import time
from pathlib import Path

TIMEOUT_SECONDS = 120


def until(condition, what):
    """Returns the first result of the condition that is true."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.1)
    return result


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


class Process:
    """A program that runs in a test's directory, and is killed when the test ends."""

    def __init__(self, test, *command, **settings):
        descriptor, self.log = tempfile.mkstemp(dir=test.directory)
        # An emulated node that stalls must not count as failed.
        settings = {"detection_time": "20s"} | settings
        environment = os.environ | {f"HEADCOUNT_{name.upper()}": value for name, value in settings.items()}
        with open(descriptor, "wb") as log:
            self.child = subprocess.Popen(
                command, cwd=test.directory, env=environment, stdin=subprocess.PIPE, stdout=log, stderr=log, bufsize=0
            )
        test.addCleanup(self.kill)

    def output(self):
        return Path(self.log).read_text(errors="replace")

    def prints(self, pattern):
        try:
            until(lambda: self.child.poll() is not None or re.search(pattern, self.output()), pattern)
        finally:
            found = re.search(pattern, self.output())
            assert found, f"{self.child.args} did not print {pattern!r}:\n{self.output()}"
        return found

    def types(self, line):
        self.child.stdin.write(f"{line}\r\n".encode())

    def succeeds(self):
        assert self.child.wait(TIMEOUT_SECONDS) == 0, self.output()

    def stop(self):
        """Wine turns this signal into Ctrl-C."""
        self.child.send_signal(signal.SIGINT)
        self.succeeds()

    def kill(self):
        self.child.kill()
        self.child.wait()
        self.child.stdin.close()


class Node(Process):
    def __init__(self, test, program, **settings):
        settings = {"listen": "127.0.0.1:0", "resp_listen": "127.0.0.1:0"} | settings
        super().__init__(test, program, "node", "--no-console", **settings)

    def connect(self):
        """Waits until the node is ready."""
        port = int(self.prints(r"resp=\S*:(\d+)\s")[1])
        return socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS)

    def call(self, *command):
        """Returns the reply as text, or as a list. An error starts with a minus sign."""
        with self.connect() as connection, connection.makefile("rb") as replies:
            connection.sendall(encode(*command))
            return read_reply(replies)


def encode(*command):
    words = [str(word).encode() for word in command]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def read_reply(replies):
    line = replies.readline().decode().rstrip()
    match line[:1], line[1:]:
        case "$" | "*", "-1":
            return None
        case "$", length:
            return replies.read(int(length) + 2)[:-2].decode()
        case "*", count:
            return [read_reply(replies) for _ in range(int(count))]
        case "+" | ":", text:
            return text
        case "-", _:
            return line
    raise ConnectionError(f"the node replied {line!r}")
