// Servers with durable rooms behind a round-robin TCP balancer, and bots that play there with the stock SDK.
import assert from "node:assert/strict";
import { once } from "node:events";
import fs from "node:fs";
import net from "node:net";
import path from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";
import { isDeepStrictEqual } from "node:util";

import { start, until } from "../../harness/processes.mjs";

const here = path.dirname(fileURLToPath(import.meta.url));
const root = path.join(here, "../../..");

// The SDK reports each reconnection attempt.
console.info = () => {};

// Colyseus gives another process two seconds to reply, which a loaded machine may exceed.
process.env.COLYSEUS_PRESENCE_SHORT_TIMEOUT = "30000";

export const current = { version: "0.18", script: "durable/processes/server.mjs", sdk: await import("@colyseus/sdk") };

/** Makes a project that has the 0.17 release of each Colyseus package under its real name. */
export async function previous(after) {
  const project = fs.mkdtempSync(path.join(root, "colyseus-0.17-"));
  after(() => fs.rmSync(project, { recursive: true }));
  const copy = (from, to) =>
    fs.cpSync(path.join(root, from), path.join(project, to), {
      recursive: true,
      filter: (file) => !/\.(map|ts)$/.test(file),
    });
  const aliases = { core: "core-0.17", schema: "schema-4", sdk: "sdk-0.17", "ws-transport": "ws-transport-0.17" };
  for (const [name, alias] of Object.entries(aliases))
    copy(`node_modules/colyseus-${alias}`, `node_modules/@colyseus/${name}`);
  for (const name of ["dist", "package.json"]) copy(name, `node_modules/headcount/${name}`);
  fs.symlinkSync(path.join(root, "native"), path.join(project, "node_modules/headcount/native"), "junction");
  for (const name of ["harness", "durable"]) copy(`test/${name}`, name);
  fs.writeFileSync(path.join(project, "package.json"), "{}");
  fs.writeFileSync(path.join(project, "sdk.mjs"), `export * from "@colyseus/sdk";`);
  const url = (name) => pathToFileURL(path.join(project, name)).href;
  return { version: "0.17", project, script: url("durable/processes/server.mjs"), sdk: await import(url("sdk.mjs")) };
}

export class Cluster {
  /** The servers to which the balancer sends connections. */
  servers = [];
  bots = [];
  #all = [];
  /** Processes that have not started their servers yet. */
  #spares = [];
  #started = 0;
  #turn = 0;
  #sockets = new Set();
  /** By session id, the sockets of a client's latest WebSocket. */
  #connections = new Map();
  /** Like many simple balancers, it closes both directions of a connection when one of them ends. */
  #balancer = net.createServer({ noDelay: true }, (client) => this.#balance(client));

  constructor(stack, options = {}) {
    this.stack = stack;
    this.options = options;
    this.#balancer.listen(0, "127.0.0.1");
  }

  #balance(client) {
    const server = this.servers[this.#turn++ % this.servers.length];
    if (!server) return client.destroy();
    const upstream = net.connect({ port: server.port, host: "127.0.0.1", noDelay: true });
    client.once("data", (request) => {
      this.#connections.set(/sessionId=([\w-]+)/.exec(request)?.[1], { client, upstream });
      // Node's WebSocket would take over an idle HTTP connection, and so reach a server that has been removed since.
      upstream.write(request.toString("latin1").replace(/^connection: keep-alive/im, "connection: close"), "latin1");
      client.pipe(upstream);
    });
    upstream.pipe(client);
    for (const [from, to] of [
      [client, upstream],
      [upstream, client],
    ]) {
      this.#sockets.add(from);
      from.on("error", () => to.destroy()).on("close", () => this.#sockets.delete(from));
    }
  }

  connectionOf(bot) {
    return this.#connections.get(bot.id);
  }

  /** Breaks a bot's connection. */
  cut(bot) {
    for (const socket of Object.values(this.connectionOf(bot))) socket.destroy();
  }

  /** Holds back all that is sent to a bot, until the returned function is called. */
  stall(bot) {
    const { client, upstream } = this.connectionOf(bot);
    upstream.unpipe(client);
    return () => upstream.pipe(client);
  }

  /** Starts processes for later calls of `start`, because loading Colyseus takes most of a test's time. */
  prepare(count) {
    while (this.#spares.length < count) this.#spares.push(start(this.stack.script, {}));
  }

  /** Resolves once the new server and all others know each other as hosts of durable rooms. */
  async start(options = {}) {
    const name = options.name ?? `server-${this.#started++}`;
    this.prepare(1);
    const server = await this.#spares.shift();
    Object.assign(
      server,
      { name },
      await server.ask("start", {
        name,
        seeds: this.servers.map(({ address }) => address),
        ...this.options,
        ...options,
      }),
    );
    // Replies are not numbered, so ask one question at a time.
    const { ask } = server;
    let queue = Promise.resolve();
    server.ask = (...args) => (queue = queue.catch(() => {}).then(() => ask(...args)));
    this.#all.push(server);
    this.servers.push(server);
    const hosts = this.servers.map(({ name }) => name);
    await Promise.all(this.servers.map((each) => each.ask("hosting", hosts)));
    return server;
  }

  /** Takes a server out of the balancer, as a health check would. */
  remove(server) {
    this.servers = this.servers.filter((other) => other !== server);
  }

  /** Shuts a server down gracefully. Resolves with its notes. */
  async stop(server) {
    this.remove(server);
    const notes = await server.ask("end");
    await this.kill(server);
    return notes;
  }

  async kill(server) {
    this.remove(server);
    if (server.child.kill("SIGKILL")) await once(server.child, "exit");
  }

  /** Resolves once the servers have exited, and so no longer write to their data directories. */
  async close() {
    for (const { room } of this.bots) room.reconnection.maxRetries = 0;
    for (const socket of this.#sockets) socket.destroy();
    this.#balancer.close();
    await Promise.all(this.#all.map((server) => this.kill(server)));
  }

  /** Returns an SDK client of the balancer, or of one server. */
  client(server) {
    return new this.stack.sdk.Client(`http://127.0.0.1:${server?.port ?? this.#balancer.address().port}`);
  }

  async join(roomId, name) {
    // A room's creation waits only half a second for the other servers to list it.
    for (const server of this.servers)
      await until(async () => (await server.ask("listings")).some((listing) => listing.roomId === roomId));
    return this.adopt(await this.client().joinById(roomId, { name }));
  }

  /** Makes a bot of a joined room. */
  async adopt(room) {
    const bot = { room, id: room.sessionId, sent: 0, counted: 0, drops: 0, reconnections: 0, isConnected: true };
    this.bots.push(bot);
    room.reconnection.minUptime = 0;
    Object.assign(room.reconnection, { maxDelay: 500, maxRetries: 240, maxEnqueuedMessages: 1_000 });
    room.onMessage("counted", (score) => (bot.counted = score));
    room.onDrop(() => Object.assign(bot, { isConnected: false, drops: bot.drops + 1 }));
    room.onReconnect(() => Object.assign(bot, { isConnected: true, reconnections: bot.reconnections + 1 }));
    room.onError(() => {});
    room.onLeave((code) => Object.assign(bot, { leftWith: code, isConnected: false }));
    bot.point = (type = "point") => (bot.sent++, room.send(type));
    await until(() => room.state?.players?.has(bot.id));
    return bot;
  }

  /** Returns the running rooms by id, each with its `server`. Fails if a room runs twice. */
  async rooms() {
    const runsOf = async (server) =>
      (await server.ask("rooms")).map(([id, room, period]) => ({ id, room: { ...room, server }, ...period }));
    const runs = (await Promise.all(this.servers.map(runsOf))).flat().sort((a, b) => a.since - b.since);
    // The servers answer at different times, so two list a room that has moved in between.
    const latest = new Map();
    for (const run of runs) {
      assert.ok(!(latest.get(run.id)?.until > run.since), `the room ${run.id} runs twice`);
      latest.set(run.id, run);
    }
    return new Map([...latest].map(([id, { room }]) => [id, room]));
  }

  async room(roomId) {
    let room;
    await until(async () => (room = (await this.rooms()).get(roomId)));
    return room;
  }

  async listing(roomId) {
    return (await this.servers[0].ask("listings")).find((listing) => listing.roomId === roomId);
  }

  /** Waits until the rooms have counted each point that these bots have sent, exactly once. */
  countAll(bots) {
    return this.#untilEqual(bots, (bot, room) => [room?.state.players[bot.id].score, bot.sent]);
  }

  /** Waits until all these bots are connected, and have the same public state as their rooms. */
  converge(bots) {
    return this.#untilEqual(bots, (bot, room) => [
      bot.isConnected && publicPart(bot.room.state),
      publicPart(room?.state),
    ]);
  }

  async #untilEqual(bots, pairOf) {
    let difference;
    await until(async () => {
      assert.deepEqual(
        bots.filter((bot) => bot.leftWith).map((bot) => bot.leftWith),
        [],
        "no bot is thrown out",
      );
      const rooms = await this.rooms();
      difference = bots
        .map((bot) => pairOf(bot, rooms.get(bot.room.roomId)))
        .find((pair) => !isDeepStrictEqual(...pair));
      return !difference;
    }).catch((error) => {
      if (error.message.startsWith("timed out")) assert.deepEqual(...difference);
      throw error;
    });
  }
}

function publicPart(state = null) {
  return JSON.parse(
    JSON.stringify(state, (name, value) =>
      name === "secret" || name === "plan" ? undefined : name === "badges" ? value.toSorted() : value,
    ),
  );
}
