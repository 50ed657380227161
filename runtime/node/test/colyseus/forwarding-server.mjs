// A Colyseus server that forwards WebSockets, controlled by commands from its parent.
import { Room, defineRoom, defineServer, matchMaker } from "@colyseus/core";
import { WebSocketTransport } from "@colyseus/ws-transport";
import { HeadcountDriver, HeadcountPresence, forwardWebSockets } from "headcount/colyseus";

import { serveCommands } from "../harness/child.mjs";
import { nodeOptions } from "../harness/nodes.mjs";

const { forwarding, ...options } = JSON.parse(process.argv[2]);
const warnings = [];
process.removeAllListeners("warning").on("warning", ({ message }) => warnings.push(message));

let farewells = 0;

class Game extends Room {
  autoDispose = false;
  seatReservationTimeout = 300;
  messages = {
    echo: (client, message) => client.send("echo", [options.name, message]),
    kick: (client, code) => client.leave(code),
    bye: () => void farewells++,
  };
  onAuth(client, _, { ip, headers }) {
    return { ip, headers: Object.fromEntries(headers) };
  }
}

const presence = new HeadcountPresence(nodeOptions(options));
// Pings would disconnect a client that a test keeps from reading for nine seconds.
const transport = new WebSocketTransport({ pingInterval: 0 });
const server = defineServer({
  greet: false,
  transport,
  rooms: { game: defineRoom(Game) },
  presence,
  driver: new HeadcountDriver(presence),
});
await forwardWebSockets(server, forwarding);
await server.listen(0, "127.0.0.1");

const clientOf = ({ roomId, sessionId }) => matchMaker.getLocalRoomById(roomId).clients.getById(sessionId);

const commands = {
  /** Reserves a seat in a new room of this process. */
  seat: async () => matchMaker.reserveSeatFor(await matchMaker.handleCreateRoom("game", {}), {}),
  auth: (seat) => clientOf(seat)?.auth,
  hasClient: (seat) => clientOf(seat) !== undefined,
  listedProcess: async (roomId) => (await matchMaker.driver.listings()).peek(roomId)?.processId,
  flood: (seat, count, bytes) => {
    const message = Buffer.alloc(bytes);
    for (let sent = 0; sent < count; sent++) clientOf(seat).ref.send(message);
  },
  unsentBytes: (seat) => clientOf(seat).ref.bufferedAmount,
  warnings: () => warnings,
  farewells: () => farewells,
  end: () => server.gracefullyShutdown(false).then(() => warnings),
};

serveCommands(commands, {
  address: (await presence.node).me().address,
  port: server.transport.server.address().port,
  processId: matchMaker.processId,
});
