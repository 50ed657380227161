"""Tests redis-py with the nodes as its sentinels, as in "Client failover" of docs/guides/redis/redis-clients.md."""

import unittest
from signal import SIGKILL, SIGTERM

from redis import Redis
from redis.sentinel import Sentinel

from nodes import HOST, PASSWORD, start_nodes
from until import TIMEOUT_SECONDS, until


class Sentinels:
    """Shared tests. Each subclass sets `protocol`."""

    def setUp(self):
        self.first, self.second = start_nodes(2, self.addCleanup)
        options = {"password": PASSWORD, "protocol": self.protocol, "socket_timeout": TIMEOUT_SECONDS}
        sentinel = Sentinel([(HOST, self.first.port), (HOST, self.second.port)], sentinel_kwargs=options, **options)
        self.client = self.enterContext(sentinel.master_for("headcount"))
        self.observer = self.enterContext(Redis(HOST, self.second.port, password=PASSWORD))
        self.assertEqual(self.client.info("server")["tcp_port"], self.first.port)
        self.client.set("before", "kept")

    def assert_failed_over(self):
        self.assertEqual(self.client.get("before"), b"kept")
        self.assertEqual(self.client.info("server")["tcp_port"], self.second.port)
        self.client.set("after", "written")
        self.assertEqual(self.observer.get("after"), b"written")

    def test_client_fails_over_when_its_node_receives_sigterm(self):
        self.assertEqual(self.first.stop(SIGTERM), 0)
        self.assert_failed_over()

    def test_client_fails_over_when_its_node_receives_sigkill(self):
        until(lambda: self.observer.get("before"), b"kept")  # a killed node loses its unreplicated writes
        self.first.stop(SIGKILL)
        self.assert_failed_over()


class Resp2(Sentinels, unittest.TestCase):
    protocol = 2


class Resp3(Sentinels, unittest.TestCase):
    protocol = 3
