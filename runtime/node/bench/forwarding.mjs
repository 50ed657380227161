// Compares the round-trip time of a Colyseus message on a direct connection and on one that another process forwards.
//
//   runtime/node/build && node bench/forwarding.mjs [MESSAGES]     (in the directory that the build prints)
import { fork } from "node:child_process";
import { once } from "node:events";
import { fileURLToPath } from "node:url";

import { Room, defineRoom, defineServer, matchMaker } from "@colyseus/core";
import { Client } from "@colyseus/sdk";
import { HeadcountDriver, HeadcountPresence, forwardWebSockets } from "headcount/colyseus";

const WARM_UP_MESSAGES = 2_000;
/** The two connections take turns, so that both see the same load on the machine. */
const MESSAGES_PER_TURN = 100;

if (process.send) await serve(process.argv[2]);
else await compare(Number(process.argv[2] ?? 20_000));

async function serve(seed) {
  class Echo extends Room {
    messages = { echo: (client, message) => client.send("echo", message) };
  }
  const presence = new HeadcountPresence({ listen: "127.0.0.1:0", seeds: seed ? [seed] : [] });
  const server = defineServer({
    greet: false,
    rooms: { echo: defineRoom(Echo) },
    presence,
    driver: new HeadcountDriver(presence),
  });
  await forwardWebSockets(server);
  await server.listen(0, "127.0.0.1");
  const roomId = seed ? undefined : (await matchMaker.handleCreateRoom("echo", {})).roomId;
  process.on("disconnect", () => process.exit());
  process.send({ address: (await presence.node).me().address, port: server.transport.server.address().port, roomId });
}

async function compare(messages) {
  const start = async (...args) => (await once(fork(fileURLToPath(import.meta.url), args), "message"))[0];
  const join = ({ port }) => new Client(`http://127.0.0.1:${port}`).joinById(owner.roomId);
  const owner = await start();
  const direct = await join(owner);
  const forwarded = await join(await start(owner.address));

  for (const room of [direct, forwarded]) await roundTrips(room, Math.min(WARM_UP_MESSAGES, messages));
  const times = { direct: [], forwarded: [] };
  for (let sent = 0; sent < messages; sent += MESSAGES_PER_TURN) {
    times.direct.push(...(await roundTrips(direct, MESSAGES_PER_TURN)));
    times.forwarded.push(...(await roundTrips(forwarded, MESSAGES_PER_TURN)));
  }

  const row = (fraction) => {
    const [direct, forwarded] = Object.values(times).map(
      (values) => values.sort((a, b) => a - b)[Math.floor(values.length * fraction)],
    );
    return {
      "direct, us": Math.round(direct),
      "forwarded, us": Math.round(forwarded),
      ratio: Number((forwarded / direct).toFixed(2)),
    };
  };
  console.table({ "round trip, median": row(0.5), "round trip, 99th percentile": row(0.99) });
  process.exit();
}

/** Sends one message at a time. Returns the round-trip times in microseconds. */
async function roundTrips(room, count) {
  let onReply;
  const unsubscribe = room.onMessage("echo", () => onReply());
  const times = [];
  for (let sequence = 0; sequence < count; sequence++) {
    const replied = new Promise((resolve) => (onReply = resolve));
    const start = performance.now();
    room.send("echo", { sequence, x: 1.5, y: -2.5 });
    await replied;
    times.push((performance.now() - start) * 1000);
  }
  unsubscribe();
  return times;
}
