// Connection state recovery: which clients recover, and which packets they receive.
import assert from "node:assert/strict";
import { afterEach, describe, test } from "node:test";

import { encode } from "../../dist/socketio/protocol/codec.js";
import { PacketLog } from "../../dist/socketio/recovery/packet-log.js";
import { startNode } from "../harness/nodes.mjs";
import { HUNG_MS, TIMEOUT, until } from "../harness/processes.mjs";
import { nextWarning } from "../harness/warnings.mjs";
import { dropConnection, client, closeAll, reconnect, join } from "./harness/cluster.mjs";
import { stopAll, waitForPeers, startServer, startServerOn } from "./harness/servers.mjs";

const to = (...rooms) => ({ rooms: new Set(rooms), except: new Set() });
/** Encodes an event as it is sent between servers. */
const event = (...data) => encode(["life", 1, { data: { packet: { data } } }]);
const events = (missed) => missed?.map(([event]) => event);

describe("the packet log", () => {
  const since = (log, offset, intervals = []) => events(log.between(offset, undefined, intervals));

  test("returns the packets after an offset, whatever their arrival order", () => {
    const [here, there] = [new PacketLog(60_000), new PacketLog(60_000)];
    const offset = here.append("a", 1, to(), event("one"));
    here.append("b", 1, to(), event("two"));
    there.append("b", 1, to(), event("two"));
    there.append("a", 1, to(), event("one"));
    for (const log of [here, there]) assert.deepEqual(since(log, offset), ["two"]);
  });

  test("returns only packets for rooms that the client was in, matching numbers to strings", () => {
    const log = new PacketLog(60_000);
    const before = log.append("a", 1, to("red"), event("before"));
    log.append("a", 2, to("red", 7), event("red"));
    log.append("a", 3, to("blue"), event("blue"));
    log.append("a", 4, { rooms: new Set(), except: new Set(["red"]) }, event("all but red"));
    const later = log.append("a", 5, to("red"), event("later"));
    log.append("a", 6, to("red"), event("last"));
    assert.deepEqual(since(log, before, [{ room: "red" }]), ["red", "later", "last"]);
    assert.deepEqual(since(log, before, [{ room: "7" }]), ["red", "all but red"]);
    assert.deepEqual(since(log, before, [{ room: "red", from: later }]), ["all but red", "last"]);
    assert.deepEqual(since(log, before, [{ room: "red", until: later }]), ["red", "later"]);
  });

  test("numbers a restarted server's packets separately, without duplicates or gaps", () => {
    const log = new PacketLog(60_000);
    for (let number = 1; number <= 10; number++) log.append("life1", number, to(), event(`old ${number}`));
    const offset = log.append("life1", 11, to(), event("old 11"));
    log.append("life2", 1, to(), event("new 1"));
    assert.deepEqual(since(log, offset), ["new 1"]);
  });

  test("returns undefined if packets may be missing", () => {
    const log = new PacketLog(60_000);
    log.observe("a", 6, 0);
    log.append("a", 7, to(), event("seven"));
    assert.equal(since(log, "a 5"), undefined, "this server started after the sixth");
    assert.deepEqual(since(log, "a 6"), ["seven"]);
    assert.equal(since(log, "a 8"), undefined, "the eighth is in flight");
    log.append("a", 9, to(), event("nine"));
    assert.equal(since(log, "a 7"), undefined, "the eighth was lost");
    assert.equal(since(log, "a 9,b 1"), undefined, "b left before this server started");
    log.mergeOffset("a 9,b 1", false);
    assert.deepEqual(since(log, "a 9,b 1"), []);
  });

  test("does not treat expired packets as delivered if the client's server had not received them", () => {
    const log = new PacketLog(0);
    for (const number of [1, 2]) log.append("a", number, to(), event(number));
    assert.deepEqual(log.between("a 0", undefined, [], "a 2"), []);
    assert.equal(log.between("a 0", undefined, [], "a 1"), undefined);
    assert.equal(log.between("b 0", undefined, [], "b 0"), undefined);
  });

  test("learns only a departed server's last packet from another server", () => {
    const log = new PacketLog(60_000, "own");
    log.append("dead", 1, to(), event("one"));
    log.append("live", 1, to(), event("two"));
    const running = new Set(["live"]);
    log.mergeDeparted("own 9,live 9,dead 3", running);
    log.settleDeparted(running);
    assert.equal(log.offset, "own 0,dead 3,live 1");
    assert.equal(since(log, "dead 1"), undefined, "only another server has the second and third");
    assert.deepEqual(since(log, "dead 3"), ["two"]);
  });

  test("forgets a departed server when the server that reported it does", async () => {
    const log = new PacketLog(60_000, "own");
    log.mergeOffset("expired 4,expiring 5,recent 6", true, { expired: 60_000, expiring: 59_999, recent: 1_000 });
    assert.equal(log.offset, "own 0,expiring 5,recent 6");
    await until(() => log.departed.expiring > 60_000);
    const offset = log.append("own", 1, to(), event("one"));
    assert.equal(offset, "own 1,recent 6");
    assert.deepEqual(events(log.between("own 0,recent 6", offset, [])), ["one"]);
  });

  test("treats expired packets as delivered", () => {
    const log = new PacketLog(0);
    log.append("a", 5, to(), event("five"));
    log.append("a", 6, to(), event("six"));
    assert.deepEqual(since(log, "b 1"), []);
  });

  test("evicts packets beyond its size limit, and cannot replay them", () => {
    const log = new PacketLog(60_000);
    for (let number = 1; number <= 3; number++) log.append("a", number, to(), event(Buffer.alloc(40 * 1024 * 1024)));
    assert.equal(since(log, "a 1"), undefined);
    assert.equal(since(log, "a 2").length, 1, "a single packet may exceed the limit");
  });

  test("replays packets up to the offset of the requesting server", () => {
    const log = new PacketLog(60_000);
    for (let number = 1; number <= 4; number++) log.append("a", number, to(), event(number));
    assert.deepEqual(events(log.between("a 1", "a 3", [])), [2, 3]);
    assert.equal(log.between("a 1", "a 5", []), undefined);
    assert.equal(log.between("a 1", "b 0", []), undefined, "the other does not know a yet");
  });
});

const recovery = { connectionStateRecovery: { maxDisconnectionDuration: HUNG_MS } };
const numbers = (socket) => socket.received.filter(([event]) => event === "news").map(([, number]) => number);

/** Connects a client and waits for its first packet, which gives it an offset. */
async function connectedClient(server) {
  const socket = await client(server);
  server.io.emit("news", 0);
  await until(() => numbers(socket).length === 1);
  return socket;
}

describe("a reconnecting client", () => {
  afterEach(async () => {
    closeAll();
    await stopAll();
  });

  test("recovers all packets through a server that has just started", TIMEOUT, async () => {
    const old = await startServer("old", [], recovery);
    const other = await startServer("other", [old], recovery);
    await waitForPeers(old, other);
    const socket = await connectedClient(old);
    await old.end();
    await old.node.leave();
    await until(() => !socket.connected);
    other.io.emit("news", 1);
    const fresh = await startServer("fresh", [other], recovery);
    await waitForPeers(fresh, other);
    other.io.emit("news", 2);
    await reconnect(socket, fresh);
    other.io.emit("news", 3);
    await until(() => numbers(socket).includes(3));
    assert.deepEqual([socket.recovered, numbers(socket)], [true, [0, 1, 2, 3]]);
  });

  test("recovers after another server was killed, also on a server that never emits", TIMEOUT, async () => {
    const silent = await startServer("silent", [], recovery);
    const [sender, victim] = [
      await startServer("sender", [silent], recovery),
      await startServer("victim", [silent], recovery),
    ];
    await waitForPeers(silent, sender, victim);
    const [early, late] = [await client(silent), await client(silent)];
    victim.io.emit("news", 0);
    await until(() => [early, late].every((socket) => numbers(socket).length === 1));
    await dropConnection(early);
    victim.node.kill();
    await waitForPeers(silent, sender);
    await dropConnection(late);
    sender.io.emit("news", 1);
    for (const socket of [early, late]) {
      await reconnect(socket, silent);
      assert.equal(socket.recovered, true);
      await until(() => numbers(socket).length === 2);
      assert.deepEqual(numbers(socket), [0, 1]);
    }
  });

  test("recovers a killed server's last packets that only another server received", TIMEOUT, async (context) => {
    const behind = await startServer("behind", [], recovery);
    const [ahead, victim] = [
      await startServer("ahead", [behind], recovery),
      await startServer("crashing", [behind], recovery),
    ];
    await waitForPeers(behind, ahead, victim);
    const [away, witness] = [await client(behind), await client(ahead)];
    victim.io.emit("news", 0);
    await until(() => numbers(away).length === 1);
    await dropConnection(away);
    const { presence } = victim.node;
    const publish = presence.publish.bind(presence);
    context.mock.method(presence, "publish", async (topic, message) =>
      topic.endsWith(":behind") ? 0 : publish(topic, message),
    );
    victim.io.emit("news", 1);
    await until(() => numbers(witness).length === 2);
    victim.node.kill();
    await waitForPeers(behind, ahead);
    await dropConnection(witness);
    for (const socket of [away, witness]) {
      await reconnect(socket, behind);
      assert.equal(socket.recovered, true);
      await until(() => numbers(socket).length === 2);
      assert.deepEqual(numbers(socket), [0, 1]);
    }
  });

  test("gets a new session if no server has a missed packet", TIMEOUT, async () => {
    const old = await startServer("lonely", [], recovery);
    const socket = await connectedClient(old);
    const survivor = await startServer("keeper", [old]);
    await dropConnection(socket);
    old.io.emit("news", 1);
    await old.end();
    await old.node.leave();
    const fresh = await startServer("successor", [survivor], recovery);
    await reconnect(socket, fresh);
    assert.equal(socket.recovered, false);
  });

  test("recovers although volatile, local and acknowledged packets are not logged", TIMEOUT, async (context) => {
    const one = await startServer("one", [], recovery);
    const two = await startServer("two", [one], recovery);
    await waitForPeers(one, two);
    const socket = await connectedClient(one);
    socket.on("question", (text, ack) => ack(`${text} yes`));
    const here = one.io.of("/").sockets.get(socket.id);
    const answer = await here.timeout(HUNG_MS).emitWithAck("question", "ready?");
    assert.equal(answer, "ready? yes");
    await one.io.fetchSockets();
    // A volatile packet expires after a second, which must not pass on a slow machine.
    const frozen = Date.now();
    const clock = context.mock.method(Date, "now", () => frozen);
    for (const [earlier, sender] of [one.io.volatile, two.io.volatile, one.io.local].entries()) {
      // Socket.IO drops a volatile packet while the transport is still writing an earlier one.
      await until(() => here.conn.transport.writable);
      sender.emit("now", "a text that is not an offset");
      await until(() => socket.received.filter(([event]) => event === "now").length === earlier + 1);
    }
    clock.mock.restore();
    await dropConnection(socket);
    one.io.emit("news", 1);
    await reconnect(socket, two);
    assert.equal(socket.recovered, true);
    await until(() => numbers(socket).length === 2);
    assert.deepEqual(numbers(socket), [0, 1]);
  });

  /** Drops a client's connection. Its server stores the session, but unregisters the socket only with `unregister`. */
  async function dropButKeepRegistered(context) {
    const old = await startServer("old", [], recovery);
    const next = await startServer("next", [old], recovery);
    await waitForPeers(old, next);
    const socket = await connectedClient(old);
    const { id } = socket;
    const delAll = context.mock.method(old.adapter, "delAll", () => {});
    await dropConnection(socket);
    delAll.mock.restore();
    return { socket, next, unregister: () => old.adapter.delAll(id) };
  }

  test(
    "is registered on its new server although its session was replicated before its removal",
    TIMEOUT,
    async (context) => {
      const { socket, next, unregister } = await dropButKeepRegistered(context);
      // The wait for the removal must not time out, however slow the machine is.
      const frozen = Date.now();
      context.mock.method(Date, "now", () => frozen);
      const claims = context.mock.method(next.node.presence, "del");
      const back = reconnect(socket, next);
      await until(() => claims.mock.callCount() > 0);
      unregister();
      await back;
      assert.equal(socket.recovered, true);
      const registered = await (await next.node.rooms("/")).to(socket.id).sockets();
      assert.deepEqual(
        registered.map(({ server }) => server),
        ["next"],
      );
    },
  );

  test("gets a new session if its previous server does not unregister it", TIMEOUT, async (context) => {
    const { socket, next } = await dropButKeepRegistered(context);
    await reconnect(socket, next);
    assert.equal(socket.recovered, false);
  });

  test("recovers on a server whose node was ready, however slow the node's thread is", TIMEOUT, async (context) => {
    const node = await startNode();
    context.after(() => node.kill());
    context.mock.method(node, "ready", () => new Promise(() => {}));
    const server = await startServerOn(node, recovery);
    const socket = await connectedClient(server);
    await dropConnection(socket);
    await reconnect(socket, server);
    assert.equal(socket.recovered, true);
  });

  test("receives packets that are sent while a middleware is running", TIMEOUT, async () => {
    const slow = await startServer("slow", [], { connectionStateRecovery: { skipMiddlewares: false } });
    let middleware;
    slow.io.use((socket, next) => (middleware ? middleware(socket, next) : next()));
    const socket = await connectedClient(slow);
    await dropConnection(socket);
    const intercepted = new Promise((resolve) => (middleware = (_, next) => resolve(next)));
    const back = reconnect(socket, slow);
    const next = await intercepted;
    slow.io.emit("news", 1);
    next();
    await back;
    slow.io.emit("news", 2);
    await until(() => numbers(socket).length === 3);
    assert.deepEqual([socket.recovered, numbers(socket)], [true, [0, 1, 2]]);
  });

  test("does not receive packets from before it joined a room", TIMEOUT, async () => {
    const connection = (socket) => socket.on("join", (room, done) => done(socket.join(room)));
    const server = await startServer("rooms", [], { ...recovery, connection });
    const socket = await connectedClient(server);
    server.io.to("red").emit("news", "before");
    await join(socket, "red");
    await dropConnection(socket);
    server.io.to("red").emit("news", 1);
    await reconnect(socket, server);
    await until(() => numbers(socket).length === 2);
    assert.deepEqual(numbers(socket), [0, 1]);
  });

  test("gets a new session if its data is not serializable, and the server continues", TIMEOUT, async () => {
    const connection = (socket) => (socket.data.itself = socket.data);
    const server = await startServer("circular", [], { ...recovery, connection });
    const other = await startServer("asking", [server], recovery);
    await waitForPeers(server, other);
    const socket = await connectedClient(server);
    const warned = nextWarning(/`socket.data`.*cannot be serialized as JSON/);
    assert.deepEqual(
      (await other.io.fetchSockets()).map(({ id, data }) => [id, data]),
      [[socket.id, {}]],
    );
    await warned;
    await dropConnection(socket);
    await reconnect(socket, server);
    assert.equal(socket.recovered, false);
  });
});
