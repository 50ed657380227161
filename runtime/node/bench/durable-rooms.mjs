// Measures durable Colyseus rooms: how long players see no update at a deploy and after `kill -9`, and the processor
// time of a process with durable rooms beside one with plain rooms.
//
//   runtime/node/build && node bench/durable-rooms.mjs [ROOMS] [SECONDS] [ROUNDS]   (in the directory that the build prints)
import { fork } from "node:child_process";
import { once } from "node:events";
import net from "node:net";
import { clearInterval, setInterval } from "node:timers";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

import { Room, defineRoom, defineServer, matchMaker } from "@colyseus/core";
import { schema, t } from "@colyseus/schema";
import { Client } from "@colyseus/sdk";
import { HeadcountDriver, HeadcountPresence, durable, forwardWebSockets } from "headcount/colyseus";

const PLAYERS = 4;
const COINS = 20;
const TICK_MS = 50;
const INPUT_MS = 100;
/** The rooms of the process that is stopped, when pauses are measured. */
const MOVED_ROOMS = 15;

if (process.send) {
  await serve(JSON.parse(process.argv[2]));
} else {
  const [rooms = 200, seconds = 10, rounds = 3] = process.argv.slice(2).map(Number);
  console.info = () => {};
  console.table(await measurePauses(Math.min(rooms, MOVED_ROOMS), rounds));
  console.table(await measureProcessorTime(rooms, seconds, rounds));
  process.exit();
}

async function serve({ seeds, isDurable }) {
  const Body = schema({ x: t.number(), y: t.number(), heading: t.number() }, "Body");
  const State = schema({ tick: t.number(), players: t.map(Body), coins: t.array(Body) }, "State");
  const body = () => new Body({ x: Math.random() * 100, y: Math.random() * 100, heading: 0 });
  class Game extends Room {
    state = new State({ tick: 0, coins: Array.from({ length: COINS }, body) });
    messages = { steer: (client, heading) => void (this.state.players.get(client.sessionId).heading = heading) };
    onCreate() {
      this.setTimestep(() => {
        this.state.tick++;
        for (const player of this.state.players.values())
          player.assign({ x: player.x + Math.cos(player.heading), y: player.y + Math.sin(player.heading) });
      }, TICK_MS);
    }
    onJoin(client) {
      this.state.players.set(client.sessionId, body());
    }
  }
  const presence = new HeadcountPresence({ listen: "127.0.0.1:0", seeds });
  // One process must keep all rooms.
  const rooms = { game: defineRoom(isDurable ? durable(Game, { matchMaker, rebalance: false }) : Game) };
  const server = defineServer({ greet: false, rooms, presence, driver: new HeadcountDriver(presence) });
  await forwardWebSockets(server);
  await server.listen(0, "127.0.0.1");
  const commands = {
    create: async () => (await matchMaker.handleCreateRoom("game", {})).roomId,
    cpu: () => process.cpuUsage(),
  };
  process
    .on("message", async (command) => process.send(await commands[command]()))
    .on("disconnect", () => process.exit());
  process.send({ address: (await presence.node).me().address, port: server.transport.server.address().port });
}

/** Starts three processes. The first will have all rooms, and the others replicate its data. */
async function startCluster(isDurable) {
  const servers = [];
  while (servers.length < 3) {
    const child = fork(
      fileURLToPath(import.meta.url),
      [JSON.stringify({ isDurable, seeds: servers.map(({ address }) => address) })],
      { env: { ...process.env, HEADCOUNT_LOG: "error" } },
    );
    const reply = async () => (await once(child, "message"))[0];
    servers.push({ child, ...(await reply()), ask: (command) => child.send(command) && reply() });
  }
  return servers;
}

/** Fills rooms of `host` with players who connect to `port`. */
async function play(host, port, roomCount) {
  const players = [];
  for (let created = 0; created < roomCount; created++) {
    const roomId = await host.ask("create");
    players.push(
      ...(await Promise.all(
        Array.from({ length: PLAYERS }, () => new Client(`http://127.0.0.1:${port}`).joinById(roomId)),
      )),
    );
  }
  for (const player of players) player.reconnection.minUptime = 0;
  const timer = setInterval(() => players.forEach((player) => player.send("steer", Math.random() * 6)), INPUT_MS);
  const stop = (servers) => {
    clearInterval(timer);
    for (const player of players) player.reconnection.enabled = false;
    for (const { child } of servers) child.kill("SIGKILL");
  };
  return { players, stop };
}

/** A pause is the longest time between two updates at a client, with the SDK's default delays between its attempts. */
async function measurePauses(roomCount, rounds) {
  const results = {};
  for (const [name, signal] of [
    ["deploy", "SIGTERM"],
    ["kill -9", "SIGKILL"],
  ]) {
    const pauses = [];
    for (let round = 0; round < rounds; round++) {
      const servers = await startCluster(true);
      let targets = servers;
      let turn = 0;
      const balancer = net.createServer({ noDelay: true }, (client) => {
        const server = net.connect({ host: "127.0.0.1", port: targets[turn++ % targets.length].port, noDelay: true });
        client
          .on("error", () => server.destroy())
          .pipe(server.on("error", () => client.destroy()))
          .pipe(client);
      });
      await once(balancer.listen(0, "127.0.0.1"), "listening");
      const { players, stop } = await play(servers[0], balancer.address().port, roomCount);
      await sleep(1_000);
      const measured = players.map(
        (player) =>
          new Promise((resolve, reject) => {
            let updatedAt = performance.now();
            let longest = 0;
            let hasReconnected = false;
            player.onReconnect(() => (hasReconnected = true));
            player.onLeave((code) => reject(new Error(`a player was thrown out with the code ${code}`)));
            player.onStateChange(() => {
              longest = Math.max(longest, performance.now() - updatedAt);
              updatedAt = performance.now();
              if (hasReconnected) resolve(longest);
            });
          }),
      );
      targets = servers.slice(1);
      servers[0].child.kill(signal);
      pauses.push(...(await Promise.all(measured)));
      stop(servers);
      balancer.close();
    }
    results[`pause, ${name}`] = {
      "median, ms": Math.round(median(pauses)),
      "longest, ms": Math.round(Math.max(...pauses)),
      players: pauses.length,
    };
  }
  return results;
}

/** Processor time includes the node's threads. The two kinds take turns, so that both see the same load. */
async function measureProcessorTime(roomCount, seconds, rounds) {
  const times = { plain: [], durable: [] };
  for (let round = 0; round < rounds; round++) {
    for (const kind of Object.keys(times)) {
      const servers = await startCluster(kind === "durable");
      const { stop } = await play(servers[0], servers[0].port, roomCount);
      const read = () =>
        Promise.all(
          servers.map(async ({ ask }) => ask("cpu").then(({ user, system }) => (user + system) / 1_000 / seconds)),
        );
      await sleep(2_000);
      const before = await read();
      await sleep(seconds * 1_000);
      times[kind].push((await read()).map((time, index) => time - before[index]));
      stop(servers);
    }
  }
  const row = (index) => {
    const [plain, durable] = Object.values(times).map((samples) => median(samples.map((sample) => sample[index])));
    return {
      "plain, ms/s": Math.round(plain),
      "durable, ms/s": Math.round(durable),
      ratio: Number((durable / plain).toFixed(2)),
    };
  };
  return { [`the process with ${roomCount} rooms`]: row(0), "another process, without rooms": row(1) };
}

function median(values) {
  return values.toSorted((a, b) => a - b)[Math.floor(values.length / 2)];
}
