// The application's entry module, evaluated again in one process as `colyseus/vite` does after each edit.
import assert from "node:assert/strict";
import { test } from "node:test";

import { defineServer, matchMaker, setDevMode } from "@colyseus/core";
import { HeadcountDriver, HeadcountPresence, forwardWebSockets } from "headcount/colyseus";

const createPresence = (options) => new HeadcountPresence({ listen: "127.0.0.1:0", ...options });

test("presences with equal options have their own nodes outside development mode", async (t) => {
  const presences = [createPresence(), createPresence()];
  t.after(() => Promise.all(presences.map((presence) => presence.shutdown())));
  assert.notEqual(await presences[0].node, await presences[1].node);
});

test("a reload reuses the node, unless it has stopped or its options have changed", async (t) => {
  setDevMode(true);
  await matchMaker.setup();
  const nodes = new Set();
  t.after(() => nodes.forEach((node) => node.kill()));
  const evaluate = async (options) => {
    const presence = createPresence(options);
    await forwardWebSockets(defineServer({ rooms: {}, presence, driver: new HeadcountDriver(presence) }));
    nodes.add(await presence.node);
    return presence.node;
  };

  const first = await evaluate();
  await evaluate();
  await evaluate();
  assert.equal(nodes.size, 1);
  await first.leave();
  await evaluate();
  assert.equal(nodes.size, 2);
  await evaluate({ cluster: "other" });
  assert.equal(nodes.size, 3);
});
