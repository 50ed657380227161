// Calls to Redis take effect in the order in which they were made, and none waits for the reply to another.
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";

import { Node } from "headcount";
import { createClient } from "redis";

import { TIMEOUT, until } from "../harness/processes.mjs";
import { PROGRAMS, assertSameUnawaited } from "../harness/programs.mjs";
import { startProxy } from "../harness/proxy.mjs";
import { askRedis, skip, startRedis } from "../harness/redis.mjs";
import { PATIENT_REDIS } from "../harness/redis-backend.mjs";

const range = (count) => [...Array(count).keys()];
const LONG_MS = 600_000;

describe("the order of calls", { skip }, () => {
  let redis, proxy, node, observer;
  const start = ({ port }) =>
    Node.start({ backend: `redis://127.0.0.1:${port}`, redis: { ...PATIENT_REDIS, lease: "10m" } });
  before(async () => {
    redis = await startRedis();
    proxy = await startProxy(redis.port);
    [node, observer] = await Promise.all([proxy, redis].map(start));
  });
  after(() => [node.kill(), observer.kill(), redis.end()]);

  /** Makes calls while no reply can arrive, until `hasArrived`. */
  async function withoutReplies(call, hasArrived, expected) {
    proxy.holdReplies(true);
    const calls = call();
    await until(hasArrived, expected).finally(() => proxy.holdReplies(false));
    return Promise.all(calls);
  }

  // This is the first use of the scripts, which Redis does not have yet.
  for (const [name, calls] of Object.entries(PROGRAMS))
    test(`a random ${name} has the same results whether or not its calls are awaited`, TIMEOUT, async () => {
      const { presence } = node;
      await assertSameUnawaited(calls, [presence, presence.atomic(), presence.raw()]);
    });

  test("a burst of messages needs no round trip", TIMEOUT, async () => {
    const received = [];
    await observer.channel("burst").subscribe((number) => received.push(number));
    const publish = () => range(10_000).map((number) => node.channel("burst").publish(number));
    await withoutReplies(publish, () => received, range(10_000));
  });

  test("reads follow a burst of writes that exceeds the direct ones", TIMEOUT, async () => {
    const { presence } = node;
    const reads = range(3_000).map((number) => (void presence.set("latest", number), presence.get("latest")));
    assert.deepEqual(await Promise.all(reads), range(3_000).map(String));
  });

  for (const options of [{}, { reconnectWindow: LONG_MS, reportOffline: true }])
    test(`updates, last messages and leaves need no round trip, with ${JSON.stringify(options)}`, TIMEOUT, async () => {
      const name = `room ${Math.random()}`;
      const sessions = await Promise.all(range(50).map((player) => node.roster(name, options).track(`${player}`, 0)));
      await node.roster(name).count();
      // A subscriber of the roster's own notifications sees the order in Redis.
      const events = [];
      const subscriber = await createClient({ url: `redis://127.0.0.1:${redis.port}` }).connect();
      await subscriber.subscribe([name, `\0headcount:2:{0}:r:${name}`], (text, channel) => {
        if (channel === name) return void events.push(text);
        const [, length, rest] = /^\d+ (\d+):(.*)/.exec(text);
        const [player, record] = [rest.slice(0, length), rest.slice(length)];
        // Consecutive updates of one player may share a notification.
        if (!record.endsWith("null")) events.push(`${record ? "o" : "-"} ${player}`);
      });
      const leave = (session, player) => {
        const calls = [session.update(null), session.update("bye"), node.presence.publish(name, `bye ${player}`)];
        session.end();
        return [...calls, node.presence.publish(name, `left ${player}`)];
      };
      const expected = range(50).flatMap((player) => ["o", "bye", "-", "left"].map((it) => `${it} ${player}`));
      await withoutReplies(
        () => sessions.flatMap(leave),
        () => events,
        expected,
      ).finally(() => subscriber.destroy());
    });

  test("reads of a roster have the earlier changes", TIMEOUT, async () => {
    const room = node.roster("reads");
    await room.watch(() => {});
    for (const round of range(50)) {
      const [session, listed] = await Promise.all([room.track("ann", round), room.get("ann")]);
      void session.update("updated");
      let watched, followed;
      const [updated, ...streams] = await Promise.all([
        room.get("ann"),
        room.watch(({ players }) => (watched ??= players.ann)),
        room.follow(["ann"], ({ players }) => (followed ??= players.ann)),
      ]);
      assert.deepEqual(
        [listed, updated, watched, followed].map(([{ meta }]) => meta),
        [round, ...Array(3).fill("updated")],
      );
      for (const ending of [session, ...streams]) ending.end();
      assert.deepEqual(await Promise.all([room.count(), node.presence.presenceCounts("reads")]), [0, []]);
    }
  });

  test("a seat, a request and a blocking pop follow the earlier calls", TIMEOUT, async () => {
    const { presence } = node;
    await observer.serve("read", () => observer.presence.get("before"));
    const room = node.roster("follows");
    const first = await room.tryTrack("ann", null, 1);
    await presence.rpush("queue", "stale");
    // These make the later calls wait for their turn.
    for (const number of range(1_000)) void presence.set("before", number);
    void first.end();
    void presence.del("queue");
    void presence.rpush("queue", "fresh");
    const [seat, ...results] = await Promise.all([
      room.tryTrack("bob", null, 1),
      node.ask(observer.me().name, "read", null, LONG_MS),
      presence.blpop("queue", 0),
    ]);
    assert.deepEqual([seat !== null, ...results], [true, "999", ["queue", "fresh"]]);
  });

  test("a session ends between the calls around it", TIMEOUT, async () => {
    const session = node.presence.session();
    const calls = [session.sadd("guests", "ann"), session.raw().scard("guests")];
    session.end();
    assert.deepEqual(await Promise.all([...calls, node.presence.scard("guests")]), [1, 1, 0]);
  });

  test("a leave follows the earlier calls, and closes the connections", TIMEOUT, async () => {
    const connections = proxy.countConnections();
    const job = await start(proxy);
    await Promise.all([
      job.serve("job", () => {}),
      job.roster("jobs").watch(() => {}),
      job.roster("jobs").track("a", 1),
    ]);
    const calls = range(2_000).map(() => job.presence.incr("jobs done"));
    await Promise.all([job.leave(), ...calls]);
    assert.equal(await askRedis(redis.port, "GET", "jobs done"), "2000");
    await until(() => proxy.countConnections() <= connections);
  });
});
