// Runs the same adapter checks against headcount and the Redis adapter.
import assert from "node:assert/strict";
import { once } from "node:events";
import { after, before, describe, test } from "node:test";

import { HUNG_MS, TIMEOUT, stopAll, until } from "../../harness/processes.mjs";
import { skip, startRedis } from "../../harness/redis.mjs";
import { client, closeAll, join, waitForRoomSize, startThreeServers } from "../harness/cluster.mjs";

after(() => {
  closeAll();
  stopAll();
});

function suite(open) {
  let all, ann, bob, cat;
  before(async () => {
    all = await startThreeServers(await open());
    [ann, bob, cat] = await Promise.all(all.map((one) => client(one)));
  });

  test("a packet reaches each selected client once, on all servers", TIMEOUT, async () => {
    await Promise.all([join(ann, "red"), join(bob, "red"), join(cat, "blue"), join(bob, "blue")]);
    await waitForRoomSize(all, "red", 2);
    await waitForRoomSize(all, "blue", 2);
    await all[2].ask("io", ["to", "red"], ["emit", "red", 1]);
    await all[0].ask("io", ["to", ["red", "blue"]], ["emit", "both", { n: 2 }]);
    await all[1].ask("io", ["to", "blue"], ["except", "red"], ["emit", "blue only"]);
    await all[0].ask("io", ["emit", "all"]);
    const bytes = Buffer.from([0, 1, 255]);
    ann.emit("say", "red", "bytes", bytes, { bytes });
    await until(() => ann.received.length === 3 && bob.received.length === 4 && cat.received.length === 3);
    // Packets from different servers may arrive in any order.
    const received = (one) => one.received.sort(([a], [b]) => (a < b ? -1 : 1));
    assert.deepEqual(received(ann), [["all"], ["both", { n: 2 }], ["red", 1]]);
    assert.deepEqual(received(bob), [["all"], ["both", { n: 2 }], ["red", 1], ["said", "bytes", bytes, { bytes }]]);
    assert.deepEqual(received(cat), [["all"], ["blue only"], ["both", { n: 2 }]]);
  });

  test("a packet is sent before a subsequent disconnect", TIMEOUT, async () => {
    const leaving = await client(all[0]);
    leaving.emit("farewell");
    await once(leaving, "disconnect");
    assert.deepEqual(leaving.received, [["goodbye"]]);
  });

  test("a client that has just joined on another server receives the next packet", TIMEOUT, async () => {
    for (let n = 0; n < 20; n++) {
      await join(bob, `room ${n}`);
      await all[0].ask("io", ["to", `room ${n}`], ["emit", "fresh", n]);
    }
    await all[0].ask("io", ["in", bob.id], ["socketsJoin", "moved"]);
    await all[0].ask("io", ["to", "moved"], ["emit", "fresh", 20]);
    const fresh = () => bob.received.filter(([event]) => event === "fresh").map(([, n]) => n);
    await until(() => fresh().includes(20));
    assert.deepEqual(
      fresh(),
      Array.from({ length: 21 }, (_, n) => n),
    );
  });

  test("clients and servers acknowledge events", TIMEOUT, async () => {
    for (const one of [ann, bob, cat]) one.on("question", (ack) => ack(one.id));
    const answers = await all[1].ask("io", ["timeout", HUNG_MS], ["emitWithAck", "question"]);
    assert.deepEqual(answers.sort(), [ann.id, bob.id, cat.id].sort());
    assert.deepEqual((await all[0].ask("ask", "this")).sort(), ["b heard this", "c heard this"]);
  });

  test("any server can list, move and disconnect clients", TIMEOUT, async () => {
    await all[0].ask("io", ["in", cat.id], ["socketsJoin", "green"]);
    await waitForRoomSize(all, "green", 1);
    assert.deepEqual((await all[1].ask("sockets", "green"))[0].rooms.sort(), ["blue", "green", cat.id].sort());
    await all[1].ask("io", ["in", "green"], ["socketsLeave", "green"]);
    await waitForRoomSize(all, "green", 0);
    const leaving = await client(all[2]);
    const gone = once(leaving, "disconnect");
    await all[0].ask("io", ["in", leaving.id], ["disconnectSockets", true]);
    await gone;
  });
}

describe("headcount", () => suite(() => ({})));

describe("@socket.io/redis-adapter", { skip }, () => {
  let redis;
  suite(async () => {
    redis = await startRedis();
    return { redis: redis.port };
  });
  after(() => redis.end());
});
