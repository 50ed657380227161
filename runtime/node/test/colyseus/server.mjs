// A Colyseus process without a transport, controlled by commands from its parent.
import fs from "node:fs";

import { HeadcountDriver, HeadcountPresence } from "headcount/colyseus";

import { serveCommands } from "../harness/child.mjs";
import { HUNG_MS } from "../harness/processes.mjs";

const { version, env, ...options } = JSON.parse(process.argv[2]);
Object.assign(process.env, env);
const { Room, matchMaker } = await import(version);
const warnings = [];
process.on("warning", ({ message }) => warnings.push(message));
const presence = new HeadcountPresence(options);
const node = await presence.node;

let running = 0;

class Game extends Room {
  maxClients = 16;
  autoDispose = false; // no client ever connects
  onCreate() {
    running++;
  }
  onDispose() {
    running--;
  }
  players() {
    return `${this.roomId} is at ${node.me().name}`;
  }
}

await matchMaker.setup(presence, new HeadcountDriver(presence));
matchMaker.defineRoomType("game", Game).filterBy(["map"]);
await matchMaker.accept();

const commands = {
  joinOrCreate: async (map) => (await matchMaker.joinOrCreate("game", { map })).roomId,
  create: async (map) => (await matchMaker.create("game", { map })).roomId,
  count: () => presence.incr("count"),
  /** Makes calls whose results nobody awaits. */
  countUnawaited: () => Array.from({ length: 50 }, () => presence.incr("count")).length,
  warnings: () => warnings,
  runningRooms: () => running,
  rooms: async (conditions) =>
    (await matchMaker.query(conditions)).map(({ roomId, processId, metadata }) => ({ roomId, processId, metadata })),
  call: (roomId, method) => matchMaker.remoteRoomCall(roomId, method, []),
  /** Creates a file, and blocks the event loop until it is deleted, like a long garbage collection or a VM migration. */
  stall(file) {
    fs.writeFileSync(file, "");
    const deadline = performance.now() + HUNG_MS;
    while (fs.existsSync(file) && performance.now() < deadline)
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
  },
  processes: async () => Object.keys(await presence.hgetall("roomcount")),
  end: async () => {
    await matchMaker.gracefullyShutdown();
    await presence.shutdown();
  },
};

serveCommands(commands, { address: node.me().address, processId: matchMaker.processId });
