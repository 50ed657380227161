// The package as people develop with it: environment variables, fake timers and ports that are in use.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import net from "node:net";
import { test } from "node:test";
import { promisify } from "node:util";
import { Worker } from "node:worker_threads";

import { Node } from "headcount";

import { NODE_OPTIONS, startNode } from "../harness/nodes.mjs";
import { freePorts } from "../harness/ports.mjs";
import { HUNG_MS } from "../harness/until.mjs";

const KEY = randomBytes(32).toString("base64");
const PRODUCTION = { HEADCOUNT_KEYS: KEY, HEADCOUNT_CLUSTER: "production" };

/** Starts a node with only these variables in `process.env`, and resolves with it and its warnings. */
async function startWith(context, variables, options) {
  const { env } = process;
  const emitWarning = context.mock.method(process, "emitWarning", () => {});
  process.env = variables;
  const starting = Node.start({ ...NODE_OPTIONS, ...options });
  process.env = env;
  emitWarning.mock.restore();
  const node = await starting;
  context.after(() => node.kill());
  return { node, warnings: emitWarning.mock.calls.map((call) => call.arguments[0]) };
}

test("with fromEnv, the variables override the options", async (context) => {
  const variables = { ...PRODUCTION, HEADCOUNT_NAME: "named", HEADCOUNT_LOG: "warn" };
  const { node, warnings } = await startWith(context, variables, { fromEnv: true, name: "a", cluster: "local" });
  assert.deepEqual([node.me().name, warnings], ["named", []]);
  const joining = { cluster: "production", requireJoin: true };
  await assert.rejects(startNode({ ...joining, joinTimeout: "100ms" }, [node]), { code: "NOSTART" });
  (await startNode({ ...joining, keys: [KEY] }, [node])).kill();
});

test("without fromEnv, a variable that would change an option stops the start", async (context) => {
  const message = /would ignore HEADCOUNT_CLUSTER, HEADCOUNT_KEYS. Pass `fromEnv: true`/;
  await assert.rejects(startWith(context, PRODUCTION, {}), { code: "BADOPTION", message });

  const { node } = await startWith(context, PRODUCTION, { fromEnv: false });
  (await startNode({ requireJoin: true }, [node])).kill();
  await startWith(context, PRODUCTION, { cluster: "production", keys: [KEY] });
  await startWith(context, { HEADCOUNT_OF_THE_GAME: "7", HEADCOUNT_REDIS_PORT: "tcp://10.0.0.1:6379" }, {});
});

test("an empty variable does not erase an option", async (context) => {
  const starting = startWith(context, { HEADCOUNT_SEEDS: "" }, { fromEnv: true, seeds: ["127.0.0.1:1"] });
  await assert.rejects(starting, { code: "BADOPTION", message: /^HEADCOUNT_SEEDS: option `seeds` is empty/ });
});

test("an invalid variable is named", async (context) => {
  for (const [variables, message] of [
    [{ HEADCOUNT_KEY: KEY }, /did you mean `HEADCOUNT_KEYS`/],
    [{ HEADCOUNT_KEYS: "" }, /^HEADCOUNT_KEYS: option `keys` is empty/],
    [{ HEADCOUNT_JOIN_TIMEOUT: "5" }, /^HEADCOUNT_JOIN_TIMEOUT: option `joinTimeout`/],
  ])
    await assert.rejects(startWith(context, variables, { fromEnv: true }), { code: "BADOPTION", message });
  await assert.rejects(Node.start({ fromEnv: "true" }), { code: "BADOPTION", message: /true or false/ });
});

test("a port in use is attributed to this process only if one of its nodes has it", async (context) => {
  const OWN = { code: "NOSTART", message: /this process has already started a node on this port/ };
  const [listen, http, resp, foreign] = (await freePorts(4)).map((port) => `127.0.0.1:${port}`);
  const node = await startNode({ listen, http, resp: { listen: resp } });
  context.after(() => node.kill());
  for (const options of [{ listen }, { http }, { resp: { listen: resp } }])
    await assert.rejects(startNode(options), OWN);

  const script = `require("headcount").Node.start({ listen: "${listen}" })`;
  const [error] = await once(new Worker(script, { eval: true }), "error");
  assert.match(error.message, OWN.message);

  const server = net.createServer().listen(Number(foreign.split(":")[1]), "127.0.0.1");
  context.after(() => server.close());
  await once(server, "listening");
  for (const options of [{ listen: foreign }, { listen: foreign }, { http: foreign }])
    await assert.rejects(startNode(options), /another process/);
});

test("nothing waits for fake timers, or adds one", async () => {
  const script = `
    const { Node } = require("headcount");
    const { createAdapter } = require("headcount/socket.io");
    const { Server } = require("socket.io");

    // They never fire. Node's own code may schedule ticks.
    const fake = (name) => () => {
      if (new Error().stack.split("\\n")[2].includes("/dist/")) console.log("the package used", name);
    };
    for (const timers of [globalThis, require("node:timers"), require("node:timers/promises")])
      for (const name of ["setTimeout", "setInterval", "setImmediate"]) timers[name] = fake(name);
    process.nextTick = fake("nextTick");
    globalThis.queueMicrotask = fake("queueMicrotask");
    globalThis.performance = { now: fake("performance") };

    (async () => {
      const node = await Node.start(${JSON.stringify(NODE_OPTIONS)});
      const servers = [1, 2].map(() => new Server(require("node:http").createServer(), { adapter: createAdapter(node) }));
      while ((await servers[0].of("/").adapter.serverCount()) < 2) await node.ready();
      await new Promise((resolve) => (servers[1].on("news", resolve), servers[0].serverSideEmit("news")));
      for (const io of servers) await io.of("/").adapter.close();
      await node.presence.sadd("lobby", "alice");
      await node.leave();
      require("node:fs").writeSync(1, "left");
      process.exit();
    })();`;
  const options = { cwd: new URL("../..", import.meta.url), timeout: HUNG_MS };
  assert.equal((await promisify(execFile)(process.execPath, ["-e", script], options)).stdout, "left");
});
