"""Tests redis-py against two nodes, with RESP2 and RESP3."""

import unittest
from concurrent.futures import ThreadPoolExecutor

import redis

from nodes import HOST, PASSWORD, USER, start_nodes
from until import TIMEOUT_SECONDS, until

BYTES = bytes(range(256))


class Commands:
    """Shared tests. Each subclass sets `protocol`."""

    @classmethod
    def setUpClass(cls):
        cls.a, cls.b = start_nodes(2, cls.addClassCleanup)

    def connect(self, node, login=USER, **options):
        # No retries: they would hide a connection that the node has dropped.
        options = {"decode_responses": True, "socket_timeout": TIMEOUT_SECONDS, "retry": None, **login, **options}
        return self.enterContext(redis.Redis(HOST, node.port, protocol=self.protocol, **options))

    def wait_for_subscriptions(self, node):
        """SUBSCRIBE waits only half a second for a stalled peer."""
        client = self.connect(node)
        client.set("replicated", self.id())
        self.assertEqual(client.wait(1, 0), 1)

    def receive(self, subscriber):
        message = subscriber.get_message(timeout=TIMEOUT_SECONDS)
        return message["type"], message["channel"], message["data"]

    def test_client_authenticates_with_a_password_or_as_a_user_and_sets_its_name(self):
        self.assertEqual(self.connect(self.a, {"password": PASSWORD}).acl_whoami(), "default")
        info = self.connect(self.a, client_name="backend").client_info()
        self.assertEqual((info["user"], info["name"], int(info["resp"])), ("web", "backend", self.protocol))

    def test_a_wrong_password_is_refused(self):
        with self.assertRaises(redis.AuthenticationError):
            self.connect(self.a, password=PASSWORD).ping()

    def test_strings_can_be_set_incremented_and_given_a_ttl(self):
        client = self.connect(self.a)
        self.assertTrue(client.set("string", 41, nx=True, ex=1000))
        self.assertIsNone(client.set("string", 0, nx=True))
        self.assertEqual(client.incr("string"), 42)
        self.assertEqual(client.mget("string", "missing"), ["42", None])
        self.assertGreater(client.ttl("string"), 0)
        with self.assertRaisesRegex(redis.ResponseError, "WRONGTYPE"):
            client.sadd("string", "x")

    def test_hashes_sets_lists_and_sorted_sets_return_the_expected_reply_types(self):
        client = self.connect(self.a)
        self.assertEqual(client.hset("hash", mapping={"name": "ada", "level": 1}), 2)
        self.assertEqual(client.hincrby("hash", "level", 2), 3)
        self.assertEqual(client.hgetall("hash"), {"name": "ada", "level": "3"})
        self.assertEqual(client.sadd("set", "ada", "bob"), 2)
        self.assertEqual(client.smembers("set"), {"ada", "bob"})
        self.assertEqual(client.rpush("list", "x", "y", "z"), 3)
        self.assertEqual(client.lpop("list", 2), ["x", "y"])
        self.assertEqual(client.lrange("list", 0, -1), ["z"])
        self.assertEqual(client.zadd("scores", {"ada": 7, "bob": 3.0}), 2)  # a float is sent as "3.0"
        self.assertEqual(client.zincrby("scores", 5, "bob"), 8)
        self.assertEqual([*map(tuple, client.zrange("scores", 0, -1, withscores=True))], [("ada", 7), ("bob", 8)])

    def test_binary_values_and_messages_reach_the_other_node(self):
        writer, reader = self.connect(self.a), self.connect(self.b, decode_responses=False)
        subscriber = self.enterContext(reader.pubsub())
        subscriber.subscribe("bytes")
        self.assertEqual(self.receive(subscriber), ("subscribe", b"bytes", 1))
        self.wait_for_subscriptions(self.b)
        writer.set("bytes", BYTES)
        writer.publish("bytes", BYTES)
        self.assertEqual(self.receive(subscriber), ("message", b"bytes", BYTES))
        self.assertEqual(reader.get("bytes"), BYTES, "a write is visible before a later message")

    def test_a_pipeline_without_multi_is_answered_in_order(self):
        pipeline = self.connect(self.a).pipeline(transaction=False)
        expected = []
        for count in range(1, 101):
            pipeline.incr("count").get("count")
            expected += [count, str(count)]
        self.assertEqual(pipeline.execute(), expected)

    def test_multi_runs_mergeable_writes_and_incr_with_expire(self):
        client = self.connect(self.a)
        merged = client.pipeline().set("state", "open").sadd("open", "arena").get("state").execute()
        self.assertEqual(merged, [True, 1, "open"])
        self.assertEqual(client.pipeline().incr("rate").expire("rate", 1000).execute(), [1, True])

    def test_multi_with_two_counters_raises_an_error_and_runs_nothing(self):
        client = self.connect(self.a)
        with self.assertRaises(redis.exceptions.ExecAbortError):
            client.pipeline().incr("left").incr("right").execute()
        self.assertEqual(client.exists("left", "right"), 0)

    def test_a_blocking_pop_receives_a_push_from_the_other_node_or_times_out(self):
        worker, watcher = self.connect(self.b), self.connect(self.b)
        self.assertIsNone(worker.brpop("jobs", 0.01))
        with ThreadPoolExecutor() as threads:
            popped = threads.submit(worker.blpop, ["urgent", "jobs"], 0)
            until(lambda: watcher.info("clients")["blocked_clients"], 1)
            self.connect(self.a).rpush("jobs", "first")
            self.assertEqual(tuple(popped.result()), ("jobs", "first"))

    def test_scan_iterators_return_each_key_and_each_member_once(self):
        client = self.connect(self.a)
        scores = {f"scanned:{index}": index for index in range(300)}
        client.mset(scores)
        client.zadd("members", scores)
        self.assertCountEqual(client.scan_iter("scanned:*", count=20), scores)
        self.assertCountEqual(map(tuple, client.zscan_iter("members", count=20)), scores.items())

    def test_channel_pattern_and_shard_subscribers_receive_messages_until_they_unsubscribe(self):
        publisher, subscriber = self.connect(self.a), self.enterContext(self.connect(self.b).pubsub())

        def publish():
            return [publisher.publish("news", "1"), publisher.publish("room:7", "2"), publisher.spublish("shard", "3")]

        subscriber.subscribe("news")
        subscriber.psubscribe("room:*")
        subscriber.ssubscribe("shard")
        confirmed = [("subscribe", "news", 1), ("psubscribe", "room:*", 2), ("ssubscribe", "shard", 1)]
        self.assertEqual([self.receive(subscriber) for _ in confirmed], confirmed)
        self.wait_for_subscriptions(self.b)
        self.assertEqual(publish(), [1, 1, 1])
        messages = [("message", "news", "1"), ("pmessage", "room:7", "2"), ("smessage", "shard", "3")]
        self.assertEqual([self.receive(subscriber) for _ in messages], messages)
        subscriber.unsubscribe()
        subscriber.punsubscribe()
        subscriber.sunsubscribe()
        ended = [("unsubscribe", "news", 1), ("punsubscribe", "room:*", 0), ("sunsubscribe", "shard", 0)]
        self.assertEqual([self.receive(subscriber) for _ in ended], ended)
        until(publish, [0, 0, 0])


class Resp2(Commands, unittest.TestCase):
    protocol = 2


class Resp3(Commands, unittest.TestCase):
    protocol = 3
