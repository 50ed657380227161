// Measures what one player costs in a Node.js process: memory, and processor time of all threads.
//
//   runtime/node/build && node bench/players.mjs [COUNT]     (in the directory that the build prints)
import { fork } from "node:child_process";
import { once } from "node:events";
import { fileURLToPath } from "node:url";

import { Node } from "headcount";

const ROOM_SIZE = 6;
const RECONNECT_WINDOW_MS = 15_000;

const room = (player) => `room:${Math.floor(player / ROOM_SIZE)}`;
const ignore = () => {};

/** Each case returns a function that adds one player. */
const CASES = {
  "owned().hset (baseline)": ({ presence }) => {
    const owned = presence.owned();
    return (player) => owned.hset(room(player), `player${player}`, "");
  },
  track:
    ({ presence }) =>
    (player) =>
      presence.track(room(player), `player${player}`),
  "session, with one hset":
    ({ presence }) =>
    async (player) => {
      const session = presence.session();
      await session.hset(room(player), `player${player}`, "");
      return session;
    },
  subscribe:
    ({ presence }) =>
    (player) =>
      presence.subscribe(room(player), ignore),
  "a socket in a room": async (node) => {
    const rooms = await node.rooms("game");
    return (player) => {
      const socket = rooms.connect(`player${player}`, { packet: ignore });
      socket.join(room(player));
      return socket;
    };
  },
  "exclusive login, with a reconnect window": (node) => {
    const online = node.roster("online", { exclusive: true, reconnectWindow: RECONNECT_WINDOW_MS });
    return async (player) => {
      const session = await online.track(`player${player}`, null);
      // A server waits for this to close the connection, which costs a task.
      void session.ended;
      return session;
    };
  },
};

if (process.send) await measure(Number(process.argv[2]), process.argv[3]);
else await compare(process.argv[2] ?? "100000");

async function compare(count) {
  const rows = {};
  for (const name of Object.keys(CASES)) {
    const child = fork(fileURLToPath(import.meta.url), [count, name], { execArgv: ["--expose-gc"] });
    [rows[name]] = await once(child, "message");
    await once((child.kill("SIGKILL"), child), "exit");
  }
  console.log(`for each of ${count} players`);
  console.table(rows);
}

async function measure(count, name) {
  process.on("disconnect", () => process.exit());
  const node = await Node.start({ listen: "127.0.0.1:0" });
  await node.ready();
  const add = await CASES[name](node);
  const keptBytes = () => {
    globalThis.gc();
    return process.memoryUsage.rss();
  };
  const [kept, bytesBefore, cpuBefore] = [[], keptBytes(), process.cpuUsage()];
  for (let player = 0; player < count; player++) kept.push(await add(player));
  const { user, system } = process.cpuUsage(cpuBefore);
  const kB = (keptBytes() - bytesBefore) / kept.length / 1000;
  process.send({ kB: Number(kB.toFixed(2)), us: Number(((user + system) / count).toFixed(1)) });
}
