// The Node.js interfaces of the delivery table. It speaks the protocol that `cluster.mjs` describes.
import { once } from "node:events";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { createInterface } from "node:readline";
import { pathToFileURL } from "node:url";

/** Longer than any fault. */
const TIMEOUT_MS = 120_000;

const { redisPort, ...options } = JSON.parse(process.argv[2]);
const require = createRequire(import.meta.url);
const { Node } = require("headcount");
const { Emitter, createAdapter } = require("headcount/socket.io");
const { Redis } = require("ioredis");
const { Server } = require("socket.io");

const node = await Node.start({ ...options, saveOnLeave: false, resp: { listen: `127.0.0.1:${redisPort}` } });
await node.ready();

const print = (line) => console.log(JSON.stringify(line));
const connectToRedis = (settings) => new Redis(redisPort, "127.0.0.1", settings).on("error", () => {});
/** A client that reconnects would publish a message again. */
const connectPublisher = () => connectToRedis({ retryStrategy: null });

/** The operations that Socket.IO's servers and emitters have in common. */
const roomOperations = (io) => ({
  send: ({ note, room, except }) => io.to(room).except(except).emit("note", note),
  join: ({ rooms }) => io.in("all").socketsJoin(rooms),
  leave: ({ rooms }) => io.in("all").socketsLeave(rooms),
});

async function openSocketIo({ channel, report }, serverOptions, adapterOptions) {
  const http = createServer();
  const io = new Server(http, {
    adapter: createAdapter(node, { key: channel, ...adapterOptions }),
    pingTimeout: TIMEOUT_MS,
    ...serverOptions,
  });
  io.on("connection", (socket) => socket.join("all"));
  io.of("/").adapter.on("missed-packets", () => report("gap"));
  await once(http.listen(0, "127.0.0.1"), "listening");
  return {
    ...roomOperations(io),
    call: ({ note }) => io.to("all").timeout(TIMEOUT_MS).emitWithAck("note", note),
    close: () => io.close(),
    port: http.address().port,
  };
}

/** Each opens an interface. If `hasClient`, its client calls `report`, unless the driver connects one to `port`. */
const APIS = {
  async topics({ channel, hasClient, report }) {
    if (hasClient) await node.presence.subscribe(channel, (note) => report(String(note)), { gap: () => report("gap") });
    return { send: ({ note }) => node.presence.publish(channel, note) };
  },

  async redis({ channel, hasClient, report }) {
    if (hasClient) {
      const subscriber = connectToRedis().on("close", () => report("gap"));
      subscriber.on("message", (from, note) => report(from === channel ? note : "gap"));
      await subscriber.subscribe(channel, "__headcount__:gap");
    }
    const publisher = connectPublisher();
    return { send: ({ note }) => publisher.publish(channel, note) };
  },

  socketio: (request) => openSocketIo(request),
  "socketio-recovery": (request) => openSocketIo(request, { connectionStateRecovery: {} }),
  "socketio-redis-emitters": (request) => openSocketIo(request, {}, { redisEmitters: true }),

  async emitter({ channel }) {
    const emitter = await Emitter.connect({ nodes: [options.listen], application: channel });
    return { ...roomOperations(emitter), close: () => emitter.close() };
  },

  "redis-emitter"({ channel }) {
    const { Emitter } = require("@socket.io/redis-emitter");
    const publisher = connectPublisher();
    // This emitter ignores the results of its client.
    const client = { publish: (...args) => publisher.publish(...args).catch(() => {}) };
    return { ...roomOperations(new Emitter(client, { key: channel })), close: () => publisher.quit() };
  },

  async "colyseus-topics"({ channel, hasClient, report }) {
    const { HeadcountPresence, gapTopic } = require("headcount/colyseus");
    const presence = new HeadcountPresence(node);
    if (hasClient) {
      await presence.subscribe(gapTopic(channel), () => report("gap"));
      await presence.subscribe(channel, report);
    }
    return { send: ({ note }) => presence.publish(channel, note) };
  },

  async "colyseus-rooms"({ hasClient, report }) {
    const { HeadcountDriver, HeadcountPresence } = require("headcount/colyseus");
    const { Room, matchMaker } = await import(pathToFileURL(require.resolve("@colyseus/core")));
    const presence = new HeadcountPresence(node);
    await matchMaker.setup(presence, new HeadcountDriver(presence), undefined, async () => matchMaker.processId);
    class Game extends Room {
      onCreate() {
        this.roomId = options.name;
        this.autoDispose = false;
      }
      note = report;
    }
    matchMaker.defineRoomType("game", Game);
    await matchMaker.accept();
    if (hasClient) await matchMaker.createRoom("game", {});
    const call = (room, note) => matchMaker.remoteRoomCall(room, "note", [note], TIMEOUT_MS);
    return { call: ({ note }) => Promise.all(["receiver-node", "third-node"].map((room) => call(room, note))) };
  },
};

const opened = new Map();

const COMMANDS = {
  clock: () => Date.now(),
  block: ({ ms }) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms),
  async stop() {
    await Promise.all([...opened.values()].map(({ close }) => close?.()));
    await node.leave();
    process.exit();
  },
  async open({ channel, api, hasClient }) {
    const operations = await APIS[api]({ channel, hasClient, report: (saw) => print({ channel, saw }) });
    opened.set(`${channel} ${api}`, operations);
    return operations.port;
  },
  use: ({ channel, api, operation, ...args }) => opened.get(`${channel} ${api}`)[operation](args),
};

createInterface(process.stdin)
  .on("close", () => process.exit(1))
  .on("line", async (line) => {
    const { id, command, ...args } = JSON.parse(line);
    try {
      print({ id, result: await COMMANDS[command](args) });
    } catch (error) {
      print({ id, error: String(error) });
    }
  });
