// Whether clients keep their sessions when a server crashes while theirs is stalled. These tests have a process of their
// own, because a stall affects all adapters in it.
import assert from "node:assert/strict";
import { afterEach, test } from "node:test";

import { Departures } from "../../../dist/socketio/delivery/departures.js";
import { detectStalls } from "../../../dist/socketio/delivery/stalls.js";
import { Servers } from "../../../dist/socketio/membership/servers.js";
import { TIMEOUT, until } from "../../harness/processes.mjs";
import { client, closeAll } from "../harness/cluster.mjs";
import { startServer, stopAll, synchronize, waitForPeers } from "../harness/servers.mjs";

const recovery = { connectionStateRecovery: {} };
const stall = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2_600);

afterEach(async () => {
  closeAll();
  await stopAll();
});

test("clients stay connected if a third server has seen the crash, and then closes", TIMEOUT, async () => {
  const sender = await startServer("sender", [], recovery);
  const witness = await startServer("witness", [sender], recovery);
  const receiver = await startServer("receiver", [sender, witness], recovery);
  await synchronize(sender, witness, receiver);
  const { id } = await client(receiver);
  const { conn } = receiver.io.of("/").sockets.get(id);

  sender.node.kill();
  stall();
  await waitForPeers(witness, receiver);
  await witness.end();
  await until(() => receiver.losses() > 0);
  assert.equal(conn.readyState, "open");
});

test("a loss stays likely if the reports predate the crash, or come from a later server", TIMEOUT, async () => {
  const [servers, losses] = [new Servers(), []];
  const departures = new Departures(servers, {
    stateOf: () => "down",
    isReconciling: () => false,
    lost: (isLikely) => losses.push(isLikely),
  });
  servers.add("witness", "witness", "witness run");
  detectStalls();
  stall();
  departures.begin({ node: "sender", runId: "run" });
  departures.interrupt();
  departures.recordReport("witness run", { "earlier run": 0 });
  departures.recordReport("later run", { run: 0 });
  servers.clear();
  await until(() => losses.length > 0);
  assert.deepEqual(losses, [true]);
});
