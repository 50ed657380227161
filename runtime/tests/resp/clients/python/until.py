"""Waiting for a condition."""

import time

PATIENCE = 30  # seconds after which something that must come true counts as hung


def until(look, expected=True):
    """Waits until `look` gives what is expected, and fails with the last thing that it gave."""
    deadline = time.monotonic() + PATIENCE
    while (seen := look()) != expected:
        if time.monotonic() > deadline:
            raise AssertionError(f"{seen!r} did not become {expected!r}")
        time.sleep(0.01)
