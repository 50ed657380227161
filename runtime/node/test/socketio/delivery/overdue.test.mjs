// A new namespace does not wait for a server that is overdue, and reports what it has missed of that server.
import assert from "node:assert/strict";
import { afterEach, test } from "node:test";

import { Servers } from "../../../dist/socketio/membership/servers.js";
import { HUNG_MS, TIMEOUT, until } from "../../harness/processes.mjs";
import { client, closeAll, news } from "../harness/cluster.mjs";
import { dropMessages, startServer, stopAll, waitForPeers } from "../harness/servers.mjs";
import { waitForReplication } from "../../harness/nodes.mjs";

afterEach(async () => {
  closeAll();
  await stopAll();
});

test("a client joins a new namespace without an overdue server, whose lost packet is reported", TIMEOUT, async (t) => {
  const sick = await startServer("sick");
  const healthy = await startServer("healthy", [sick], { node: { limits: { subscribeWait: "2s" } } });
  await waitForPeers(sick, healthy);
  const game = sick.io.of("/game");
  await game.adapter.serverCount();
  await waitForReplication(sick.node);
  // The join cannot end by its timeout.
  const { request } = Servers.prototype;
  t.mock.method(Servers.prototype, "request", function (send, _, ...rest) {
    return request.call(this, send, 10 * HUNG_MS, ...rest);
  });
  let socket;
  const losses = t.mock.fn();
  await dropMessages(sick, healthy, async () => {
    healthy.io.of("/game").adapter.on("missed-packets", losses);
    socket = await client(healthy, "/game");
    await until(() => game.adapter.serverCount(), 2);
    game.emit("news", "lost");
  });
  game.emit("news", "next");
  await until(() => news(socket).length > 0);
  assert.deepEqual(news(socket), ["next"]);
  assert.equal(losses.mock.callCount(), 1);
});

test("with a raised subscribeWait, no server is skipped", TIMEOUT, async () => {
  const a = await startServer("a");
  const b = await startServer("b", [a], { node: { limits: { subscribeWait: "2001ms" } } });
  await waitForPeers(a, b);
  assert.equal(b.node.patienceFor("a"), undefined);
});
