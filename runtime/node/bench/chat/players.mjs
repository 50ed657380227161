// The players of a chat, in rooms that span all servers. They speak Socket.IO's protocol over plain WebSockets, because
// its client would take more CPU time than the servers.
import { setTimeout as sleep } from "node:timers/promises";

import { WebSocket } from "ws";

import { percentile } from "../comparison.mjs";
import { serve } from "../processes.mjs";

const ROOM_SIZE = 6;
/** One turn in this many is not a message: a player leaves, and another takes the seat. */
const TURNS_PER_SESSION = 199;
/** A prime, so that successive turns reach every seat, in different rooms. */
const SEAT_STRIDE = 7_919;
const DELIVERY_TIMEOUT_MS = 10_000;

/** Engine.IO's and Socket.IO's packet types. */
const [OPEN, PING, PONG, CONNECT, EVENT] = ["0", "2", "3", "40", "42"];

const seats = [];
let settings;
let latencies = [];
let [names, turns] = [0, 0];

function connect(seat) {
  const query = `EIO=4&transport=websocket&room=room:${Math.floor(seat / ROOM_SIZE)}&name=player${names++}`;
  const url = `ws://127.0.0.1:${settings.ports[seat % settings.ports.length]}/socket.io/?${query}`;
  const socket = new WebSocket(url, { perMessageDeflate: false });
  return new Promise((resolve) => {
    socket.on("message", (data) => {
      const frame = data.toString();
      const sentAt = /"text":"([\d.]+)/.exec(frame)?.[1];
      if (sentAt) latencies.push(performance.now() - Number(sentAt));
      else if (frame === PING) socket.send(PONG);
      else if (frame.startsWith(OPEN)) socket.send(CONNECT);
      else if (frame.includes("welcome")) resolve((seats[seat] = socket));
    });
  });
}

/** Returns whether it has sent a message. */
function takeTurn() {
  const seat = (++turns * SEAT_STRIDE) % settings.count;
  const socket = seats[seat];
  if (socket.readyState !== WebSocket.OPEN) return false;
  if (turns % TURNS_PER_SESSION === 0) {
    socket.close();
    void connect(seat);
    return false;
  }
  const text = `${performance.now().toFixed(2)} good game, well played`;
  socket.send(settings.protocol === "ws" ? text : EVENT + JSON.stringify(["chat", text]));
  return true;
}

serve({
  async connect(options) {
    settings = options;
    for (let first = 0; first < settings.count; first += ROOM_SIZE)
      await Promise.all(Array.from({ length: ROOM_SIZE }, (_, index) => connect(first + index)));
  },

  async talk({ rate, seconds }) {
    latencies = [];
    let sent = 0;
    const start = performance.now();
    for (let turn = 0; turn < rate * seconds; turn++) {
      const wait = start + (turn * 1000) / rate - performance.now();
      if (wait > 0) await sleep(wait);
      if (takeTurn()) sent++;
    }
    // A player who is reconnecting misses some.
    const [expected, deadline] = [sent * ROOM_SIZE * 0.99, performance.now() + DELIVERY_TIMEOUT_MS];
    do {
      if (performance.now() > deadline) throw new Error(`${latencies.length} deliveries of ${sent} messages`);
      await sleep(100);
    } while (latencies.length < expected);
    return { sent, "median ms": percentile(latencies, 0.5), "99 % ms": percentile(latencies, 0.99) };
  },
});
