// A Colyseus process without a transport, controlled by commands from its parent.
import { HeadcountDriver, HeadcountPresence } from "headcount/colyseus";

import { serveCommands } from "../child.mjs";

const { version, ...options } = JSON.parse(process.argv[2]);
const { Room, matchMaker } = await import(version);
const presence = new HeadcountPresence(options);
const node = await presence.node;

class Game extends Room {
  maxClients = 16;
  autoDispose = false; // no client ever connects
  players() {
    return `${this.roomId} is at ${node.me().name}`;
  }
}

await matchMaker.setup(presence, new HeadcountDriver(presence));
matchMaker.defineRoomType("game", Game).filterBy(["map"]);
await matchMaker.accept();

const commands = {
  joinOrCreate: async (map) => (await matchMaker.joinOrCreate("game", { map })).roomId,
  rooms: async (conditions) => (await matchMaker.query(conditions)).map(({ roomId, processId, metadata }) => ({ roomId, processId, metadata })),
  call: (roomId, method) => matchMaker.remoteRoomCall(roomId, method, []),
  /** Blocks the event loop, like a long garbage collection or a VM migration. */
  stall: (milliseconds) => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, milliseconds),
  processes: async () => Object.keys(await presence.hgetall("roomcount")),
  end: async () => {
    await matchMaker.gracefullyShutdown();
    await presence.shutdown();
  },
};

serveCommands(commands, { address: node.me().address, processId: matchMaker.processId });
