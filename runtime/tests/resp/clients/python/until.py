"""Polls until a condition holds."""

import time

TIMEOUT_SECONDS = 60  # a wait that takes longer counts as hung


def until(poll, expected=True):
    """Waits until `poll` returns `expected`. On timeout, fails with the last value that it returned."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while (actual := poll()) != expected:
        if time.monotonic() > deadline:
            raise AssertionError(f"{actual!r} did not become {expected!r}")
        time.sleep(0.01)
