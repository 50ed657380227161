// Each form in which an option can be given takes effect, or stops the start.
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";

import { Node } from "headcount";
import { HeadcountDriver, HeadcountPresence, forwardWebSockets } from "headcount/colyseus";
import { Emitter, createAdapter } from "headcount/socket.io";
import { Server } from "socket.io";

import { NODE_OPTIONS, startNode } from "../harness/nodes.mjs";
import { freePorts } from "../harness/ports.mjs";

const KEY = randomBytes(32).toString("base64");

const refuses = (start, message) => assert.rejects(async () => start(), { code: "BADOPTION", message });

async function started(context, starting) {
  const node = await starting;
  context.after(() => node.kill());
  return node;
}

function temporaryUrl(name) {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), "headcount-"));
  process.once("exit", () => fs.rmSync(directory, { recursive: true, force: true }));
  return pathToFileURL(path.join(directory, name));
}

test("a node on a network address needs a key, unless that is turned off", async (context) => {
  const exposed = { ...NODE_OPTIONS, advertise: "192.0.2.1" };
  await refuses(() => Node.start(exposed), /`npx headcount keygen`.*`keys: \[key\]`.*`requireKey: false`/);
  await started(context, Node.start({ ...exposed, keys: [KEY] }));
  await started(context, Node.start({ ...exposed, requireKey: false }));
});

test("a file URL is a path, a set is a list, and a bigint is a number", async (context) => {
  const [keysFile, dataDir] = [temporaryUrl("the keys"), temporaryUrl("data")];
  fs.writeFileSync(keysFile, KEY, { mode: 0o600 });
  const first = await started(context, startNode({ keys: new Set([KEY]) }));
  const seeds = new Set([first.me().address]);
  const options = { name: "b", seeds, keysFile, dataDir, limits: { maxKeyBytes: 100n } };
  const second = await started(context, startNode(options));
  assert.equal(second.members().length, 2);
  assert.deepEqual(fs.readdirSync(dataDir), ["b"]);
  await assert.rejects(async () => second.presence.set("k".repeat(101), "value"), /100/);
});

test("a URL selects the Redis backend", async () => {
  const [port] = await freePorts(1);
  const backend = new URL(`redis://127.0.0.1:${port}`);
  await assert.rejects(Node.start({ backend }), { code: "NOSTART", message: new RegExp(`127.0.0.1:${port}`) });
  assert.throws(() => new HeadcountPresence({ backend }), { code: "UNSUPPORTED" });
});

test("getters and inherited properties are options", async (context) => {
  class Settings {
    #name = "from-a-getter";
    listen = "127.0.0.1:0";
    get name() {
      return this.#name;
    }
  }
  const inheriting = Object.create({ name: "inherited", listen: "127.0.0.1:0" });
  const nameWith = async (options) => (await started(context, Node.start(options))).me().name;
  assert.deepEqual([await nameWith(new Settings()), await nameWith(inheriting)], ["from-a-getter", "inherited"]);
});

test("a value that has no meaning is refused with the name of its option, at every entry point", async () => {
  class Secret {
    #key = KEY;
    reveal() {
      return this.#key;
    }
  }
  const values = [Promise.resolve([KEY]), new Map([["a", 1]]), Buffer.from(KEY), new Date(), new URL("https://a.test")];
  values.push(() => KEY, Symbol("a"), null, NaN, Infinity, [undefined], [Promise.resolve(KEY)], [[KEY]]);
  const names = ["keys", "keysFile", "dataDir", "seeds", "clusterSize", "requireKey", "limits", "resp"];
  for (const name of names) {
    const isTable = ["limits", "resp"].includes(name);
    for (const value of isTable ? values : [...values, new Secret(), {}]) {
      const options = { ...NODE_OPTIONS, [name]: value };
      const isNamed = (error) => error.message.includes(`\`${name}\``) && !error.message.includes(KEY);
      await assert.rejects(Node.start(options), (error) => error.code === "BADOPTION" && isNamed(error));
      await assert.rejects(new HeadcountPresence(options).node, isNamed);
    }
  }
  await refuses(() => Node.start({ limits: { maxWatches: NaN } }), /`limits.maxWatches` is NaN/);
  await refuses(() => Node.start({ limit: {} }), /there is no option `limit`/);
});

test("an argument that has no named options is refused", async () => {
  for (const options of [new Map([["seeds", []]]), new URL("redis://127.0.0.1:1"), ["127.0.0.1:1"], 7946]) {
    for (const start of [
      () => Node.start(options),
      () => new HeadcountPresence(options).node,
      () => createAdapter(options),
      () => createAdapter({}, options),
      () => Emitter.connect(options),
      () => forwardWebSockets({}, options),
    ])
      await refuses(start, /options must be an object/);
  }
  await refuses(() => Node.start(Promise.resolve({})), /a promise, which must be awaited/);
  await refuses(() => new HeadcountPresence(Promise.resolve({})).node, /a promise of options/);
});

test("the Colyseus and Socket.IO entry points refuse what they would ignore", async () => {
  const nodes = "127.0.0.1:1";
  await refuses(() => Emitter.connect({ nodes, keys: [KEY] }), /has no option `keys`/);
  await refuses(() => Emitter.connect({ nodes, key: Promise.resolve(KEY) }), /`key` is a promise/);
  await refuses(() => new HeadcountDriver({ seeds: [nodes] }), /takes a HeadcountPresence/);
  for (const options of [{ toMembersOnly: "false" }, { requestsTimeout: NaN }, { key: {} }])
    await refuses(() => createAdapter({}, options), new RegExp(Object.keys(options)[0]));
});

test("toMembersOnly is refused with connection state recovery, which would cancel it", async (context) => {
  const adapter = createAdapter(await started(context, startNode()), { toMembersOnly: true });
  await refuses(() => new Server({ adapter, connectionStateRecovery: {} }), /toMembersOnly has no effect/);
});
