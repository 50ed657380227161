"""Allocates a free server to a match. Any number of matchmakers may do so at once, through any nodes."""

import redis

MAX_MATCH_SECONDS = 3600


def allocate(client: redis.Redis, match: str) -> str | None:
    """Returns the server's name, or None if no server is free."""
    while (server := client.spop("free")) is not None:
        # A server that reconnects before it has learned of its match adds itself to `free` again, so the set only
        # offers candidates. SET NX decides.
        if client.set(f"match-of:{server}", match, nx=True, ex=MAX_MATCH_SECONDS):
            return str(server)
    return None
