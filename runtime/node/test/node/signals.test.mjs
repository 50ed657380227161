// Signals and `using`, for every kind of handle and wait.
import assert from "node:assert/strict";
import { getEventListeners, once } from "node:events";
import { after, test } from "node:test";

import { Node } from "headcount";
import { Emitter } from "headcount/socket.io";

import { nodeOptions, startNode } from "../harness/nodes.mjs";
import { CLUSTER_ONLY, isOnRedis } from "../harness/redis-backend.mjs";
import { until } from "../harness/until.mjs";

const shared = await startNode();
const { presence } = shared;
after(() => shared.kill());

const ABORTED = { name: "AbortError" };
const ignore = () => {};
const listenersOf = (signal) => getEventListeners(signal, "abort").length;
const succeeds = (call) =>
  (async () => call())().then(
    () => true,
    () => false,
  );

/** For a stream: it is active if an action reaches its listener as it reaches that of a second, open stream. */
const stream = (open, act) => async (node, name, options) => {
  let calls = 0;
  const handle = await open(node, name, () => calls++, options);
  const isActive = async () => {
    let isSeen = false;
    const witness = await open(node, name, () => (isSeen = true), {});
    const before = calls;
    isSeen = false;
    await act(node, name);
    await until(() => isSeen);
    witness.end();
    return calls > before;
  };
  return { handle, isActive };
};

const publish = (node, name) => node.presence.publish(name, "1");
const login = (node, name) => node.roster(name).track("ann", Math.random());
const withCheck = (open, isActive) => async (node, name, options) => {
  const handle = await open(node, name, options);
  return { handle, isActive: () => isActive(node, name, handle) };
};
const isListed = async (node, name) => (await node.roster(name).count()) > 0;
const isLocked = async (node, name) => {
  const lock = await node.tryLock(name);
  lock?.release();
  return !lock;
};
const socketsOf = async (node, name) => (await (await node.rooms(name)).sockets()).length > 0;

/** Each opens a handle, and can tell whether that is still active. */
const HANDLES = {
  subscribe: stream((node, ...args) => node.presence.raw().subscribe(...args), publish),
  psubscribe: stream((node, ...args) => node.presence.psubscribe(...args), publish),
  channel: stream((node, name, ...args) => node.channel(name).subscribe(...args), publish),
  watchPresences: stream((node, ...args) => node.presence.watchPresences(...args), login),
  watchPresenceCounts: stream((node, ...args) => node.presence.watchPresenceCounts(...args), login),
  "roster.watch": stream((node, name, ...args) => node.roster(name).watch(...args), login),
  "roster.follow": stream((node, name, ...args) => node.roster(name).follow(["ann"], ...args), login),
  "roster.track": withCheck((node, name, options) => node.roster(name).track("ann", null, options), isListed),
  "roster.tryTrack": withCheck((node, name, options) => node.roster(name).tryTrack("ann", null, 1, options), isListed),
  "roster.onOffline": withCheck(
    (node, name, options) => node.roster(name).onOffline(ignore, { after: 1000, ...options }),
    async (node, name) =>
      !(await succeeds(async () => (await node.roster(name).onOffline(ignore, { after: 2000 })).end())),
  ),
  track: withCheck((node, name, options) => node.presence.track(name, "ann", options), isListed),
  "a session's track": withCheck(
    (node, name, options) => node.presence.session().track(name, "ann", "1", options),
    isListed,
  ),
  session: withCheck(
    async (node, name, options) => {
      const session = node.presence.session(options);
      await session.sadd(name, "ann");
      return session;
    },
    (node, name) => node.presence.sismember(name, "ann"),
  ),
  serve: withCheck(
    (node, name, options) => node.serve(name, ignore, options),
    (node, name) => succeeds(() => node.ask(node.me().name, name)),
  ),
  ...(!isOnRedis && {
    watch: stream(
      (node, ...args) => node.presence.watch(...args),
      (node, name) => node.presence.incr(name),
    ),
    history: stream(
      (node, name, listener, options) =>
        node.presence
          .history(name)
          .subscribe(listener, { after: node.presence.history(name).recent(1)[0]?.id, ...options }),
      (node, name) => node.presence.history(name).publish("1"),
    ),
    leaderboard: withCheck(
      (node, name, options) => node.leaderboard(name, options),
      (node, name, board) => succeeds(() => board.top(1)),
    ),
    rooms: withCheck(async (node, name, options) => {
      const rooms = await node.rooms(name, options);
      rooms.connect("ann", { packet: ignore });
      return rooms;
    }, socketsOf),
    socket: withCheck(
      async (node, name, options) => (await node.rooms(name)).connect("ann", { packet: ignore, ...options }),
      socketsOf,
    ),
  }),
};

for (const [kind, open] of Object.entries(HANDLES))
  test(`the handle of ${kind} ends at an abort or a disposal, and leaves no listener`, async () => {
    for (const way of ["abort", "dispose"]) {
      const controller = new AbortController();
      const { handle, isActive } = await open(shared, `${kind} ${way}`, { signal: controller.signal });
      await until(isActive, true);
      if (way === "abort") controller.abort();
      else handle[Symbol.dispose]();
      await until(isActive, false);
      assert.equal(listenersOf(controller.signal), 0);
      handle[Symbol.dispose]();
    }
  });

test("a signal has one listener for all handles, and none once their node has stopped", async () => {
  const [node, { signal }] = [await startNode(), new AbortController()];
  for (const [kind, open] of Object.entries(HANDLES)) await open(node, `stopped ${kind}`, { signal });
  const popping = assert.rejects(node.presence.blpop("never", 0, { signal }), { code: "CLOSED" });
  assert.equal(listenersOf(signal), 1);
  node.kill();
  await popping;
  assert.equal(listenersOf(signal), 0);
});

test("calls that have settled leave no listener", async () => {
  const options = { signal: new AbortController().signal };
  await Promise.all([
    shared.ready(options),
    presence.set("settled", "text", options),
    assert.rejects(presence.incr("settled", options)),
    presence.setNx("settled", 1, options),
    presence.lpop("empty", options),
    presence.blpop("empty", 0.01, options),
    shared.channel("settled").publish(1, options),
    shared.roster("settled").page(options),
    shared.roster("settled").tryTrack("ann", null, 0, options),
    assert.rejects(shared.ask("nobody", "name", null, options)),
  ]);
  assert.equal(listenersOf(options.signal), 0);
});

test("a session that has been ended from elsewhere leaves no listener", async () => {
  const [roster, { signal }] = [shared.roster("kicked"), new AbortController()];
  const guard = await roster.track("ann", null, { signal });
  await roster.kick("ann");
  assert.deepEqual([await guard.ended, listenersOf(signal)], ["requested", 0]);
});

test("a disposed guard is away for the reconnect window, as after a drop, until it is ended", async () => {
  const roster = shared.roster("window", { reconnectWindow: 600_000 });
  for (const guard of [await roster.track("ann", null), await roster.tryTrack("bob", null, 2)]) {
    guard[Symbol.dispose]();
    guard[Symbol.dispose]();
    const before = await roster.count();
    await until(
      async () =>
        Object.values(await roster.list())
          .flat()
          .filter(({ away }) => away).length,
      1,
    );
    await guard.end();
    await until(() => roster.count(), before - 1);
  }
});

test("an aborted blocking pop loses no element", async () => {
  for (let round = 0; round < 20; round++) {
    const controller = new AbortController();
    const popping = presence.blpop("queue", 0, { signal: controller.signal });
    if (round % 2 === 0) await presence.rpush("queue", round);
    controller.abort();
    const popped = await popping.catch((error) => assert.equal(error.name, "AbortError"));
    if (round % 2 === 1) await presence.rpush("queue", round);
    assert.deepEqual(popped ?? (await presence.blpop("queue", 0)), ["queue", String(round)]);
  }
});

test("an abort ends the wait for a request's reply", async () => {
  const controller = new AbortController();
  await shared.serve("slow", () => new Promise(() => controller.abort()));
  await assert.rejects(shared.ask(shared.me().name, "slow", null, 600_000, { signal: controller.signal }), ABORTED);
});

test("an abort ends the wait for a lock, but only a disposal releases it", CLUSTER_ONLY, async () => {
  for (const call of ["lock", "tryLock"]) {
    const [holder, waiter] = [new AbortController(), new AbortController()];
    const lock = await shared[call](call, { signal: holder.signal });
    assert.equal(listenersOf(holder.signal), 0);
    const waiting = shared.lock(call, { signal: waiter.signal });
    waiter.abort();
    await assert.rejects(waiting, ABORTED);
    holder.abort();
    assert.deepEqual([await isLocked(shared, call), lock.isHeld], [true, true]);
    lock[Symbol.dispose]();
    assert.equal((await shared.lock(call)).isHeld, true);
  }
});

test("a follower, an offer and a match end at an abort or a disposal", CLUSTER_ONLY, async () => {
  for (const way of ["abort", "dispose"]) {
    const matchmaking = shared.matchmaking(way);
    const [controllers, statuses] = [[1, 2, 3].map(() => new AbortController()), []];
    const [forFollower, forServer, forMatch] = controllers.map(({ signal }) => ({ signal }));
    const drop = (index, handle) => (way === "abort" ? controllers[index].abort() : handle[Symbol.dispose]());
    drop(
      0,
      matchmaking.follow("ann", (status) => statuses.push(status), forFollower),
    );
    let match;
    const server = matchmaking.serve(
      { address: "first", ...forServer },
      async ({ accept }) => (match = await accept({}, forMatch)),
    );
    await matchmaking.pool("solo", 1).queue("ann", 0);
    drop(2, await until(() => match).then(() => match));
    await until(() => matchmaking.status("ann").state !== "matched");
    drop(1, server);
    const next = matchmaking.serve({ address: "second" }, ({ accept }) => accept());
    assert.equal((await matchmaking.pool("solo", 1).queue("bob", 0)).address, "second");
    next.end();
    assert.deepEqual([statuses, controllers.map(({ signal }) => listenersOf(signal))], [[], [0, 0, 0]]);
  }
});

test("an abort ends the waits of a node that is not ready", CLUSTER_ONLY, async (context) => {
  const node = await Node.start(nodeOptions({ clusterSize: 2 }));
  context.after(() => node.kill());
  const controller = new AbortController();
  const options = { signal: controller.signal };
  const calls = [
    node.ready(options),
    node.save(options),
    node.presence.get("key", options),
    node.presence.atomic().incr("key", options),
    node.presence.lpush("key", 1, options),
    node.presence.lpop("key", options),
    node.presence.blpop("other", 0, options),
    node.presence.watch("key", ignore, options),
    node.roster("early").list(options),
    node.lock("early", options),
    node.leaderboard("early", options),
    node.actors("early").create("id", options),
    node.actors("early").join("id", "ann", options),
    node.actors("early").get("id").ask("name", null, options),
    node.actors("early").get("id").follow(options),
    node.matchmaking("early").accept("ann", options),
  ];
  controller.abort();
  await Promise.all(calls.map((call) => assert.rejects(call, ABORTED)));
  assert.equal(listenersOf(options.signal), 0);
});

test("an emitter closes at an abort or a disposal", CLUSTER_ONLY, async () => {
  for (const way of ["abort", "dispose"]) {
    const controller = new AbortController();
    const emitter = await Emitter.connect({ nodes: shared.me().address, signal: controller.signal });
    assert.throws(() => emitter.to("red", "blue"), { code: "BADOPTION" });
    if (way === "abort") controller.abort();
    else emitter[Symbol.dispose]();
    await assert.rejects(emitter.fetchSockets(), { code: "CLOSED" });
    assert.equal(listenersOf(controller.signal), 0);
  }
});

test("a node leaves when it is disposed of or its signal aborts", CLUSTER_ONLY, async () => {
  const disposed = await startNode();
  await disposed[Symbol.asyncDispose]();
  await assert.rejects(disposed.presence.get("key"), { code: "CLOSED" });

  const running = new AbortController();
  const ended = once(await startNode({ signal: running.signal }), "end");
  running.abort();
  await ended;

  const early = new AbortController();
  const starting = startNode({ signal: early.signal });
  early.abort();
  await assert.rejects(starting, ABORTED);
});
