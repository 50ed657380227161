"""A connection that owns ephemeral entries, and restores them on another node when it breaks."""

import itertools
import logging
import random
import time
from collections.abc import Callable
from typing import Any

import redis

Command = tuple[str, ...]
TEMPORARY = (redis.exceptions.TryAgainError, redis.exceptions.OutOfMemoryError)
log = logging.getLogger(__name__)


class Owner:
    """Use it from one thread, and call something, such as PING, every second."""

    def __init__(self, nodes: list[tuple[str, int]], restore: Callable[["Owner"], None]) -> None:
        self.nodes = itertools.cycle(nodes)
        self.restore = restore  # writes all entries with `send`, on each new connection
        self.connection: redis.Connection | None = None

    def call(self, *command: str) -> Any:
        """Sends a command, and repeats it on the next node until one executes it."""
        while True:
            try:
                if self.connection is None:
                    host, port = next(self.nodes)
                    self.connection = redis.Connection(host=host, port=port, socket_timeout=1, decode_responses=True)
                    self.restore(self)
                return self.send([command])[0]
            except redis.RedisError as error:
                if self.connection is not None:
                    self.connection.disconnect()  # a paused node then drops the writes that it has not executed
                self.connection = None
                if isinstance(error, redis.ResponseError) and not isinstance(error, TEMPORARY):
                    raise
                log.warning("reconnecting: %s", error)
                time.sleep(random.uniform(0, 0.2))

    def send(self, commands: list[Command]) -> list[Any]:
        """Sends commands as one pipeline, and returns their replies."""
        assert self.connection is not None
        self.connection.send_packed_command(self.connection.pack_commands(commands))
        return [self.connection.read_response() for _ in commands]
