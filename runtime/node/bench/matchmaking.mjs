// Compares the processor time of Colyseus' `joinOrCreate` among many rooms, with RedisDriver and with HeadcountDriver.
// It counts all threads of the Colyseus process, and so includes the embedded node, but not the Redis server.
//
//   runtime/node/build && node bench/matchmaking.mjs [ROOMS]     (in the directory that the build prints)
import { fork } from "node:child_process";
import { once } from "node:events";
import { fileURLToPath } from "node:url";

import { Room, matchMaker } from "@colyseus/core";
import { RedisDriver } from "@colyseus/redis-driver";
import { RedisPresence } from "@colyseus/redis-presence";
import { HeadcountDriver, HeadcountPresence } from "headcount/colyseus";

import { median } from "./processes.mjs";
import { startRedis } from "./redis.mjs";

const PLAYERS = 100;
const ROUNDS = 5;

if (process.send) await measure(Number(process.argv[2]), Number(process.argv[3]));
else await compare(process.argv[2] ?? "5000");

async function compare(rooms) {
  const run = async (...args) => {
    const child = fork(fileURLToPath(import.meta.url), [rooms, ...args]);
    const [times] = await once(child, "message");
    await once((child.kill("SIGKILL"), child), "exit");
    return times;
  };
  const redis = await startRedis();
  const withRedis = await run(redis.port);
  redis.end();
  const withHeadcount = await run();
  const row = (name) => ({
    "RedisDriver, ms": Math.round(withRedis[name]),
    "HeadcountDriver, ms": Math.round(withHeadcount[name]),
    ratio: Number((withHeadcount[name] / withRedis[name]).toFixed(2)),
  });
  console.log(`processor time among ${rooms} rooms`);
  console.table(Object.fromEntries(Object.keys(withRedis).map((name) => [name, row(name)])));
  process.exit();
}

async function measure(rooms, redisPort) {
  process.on("disconnect", () => process.exit());
  const presence = redisPort ? new RedisPresence(redisPort) : new HeadcountPresence({ listen: "127.0.0.1:0" });
  await matchMaker.setup(presence, redisPort ? new RedisDriver(redisPort) : new HeadcountDriver(presence));
  class Game extends Room {
    autoDispose = false;
    seatReservationTimeout = 3600;
    onCreate() {
      // Idle rooms must use no processor time. Without a patch rate, Colyseus would tick the clock 60 times a second.
      this.patchRate = 3_600_000;
    }
  }
  matchMaker.defineRoomType("game", Game).filterBy(["map"]);
  await matchMaker.accept();
  for (let map = 0; map < rooms; map++) await matchMaker.createRoom("game", { map });

  let nextNewMap = rooms;
  const join = (player) => matchMaker.joinOrCreate("game", { map: Math.floor((player * rooms) / PLAYERS) });
  const atOnce = (request) => Promise.all(Array.from({ length: PLAYERS }, (_, player) => request(player)));
  const scenarios = {
    [`${PLAYERS} players join at once`]: () => atOnce(join),
    [`${PLAYERS / 5} players join one after another`]: async () => {
      for (let player = 0; player < PLAYERS; player += 5) await join(player);
    },
    [`${PLAYERS} players create rooms at once`]: () =>
      atOnce(() => matchMaker.joinOrCreate("game", { map: nextNewMap++ })),
  };

  const times = {};
  for (const [name, scenario] of Object.entries(scenarios)) {
    const rounds = [];
    for (let round = 0; round < ROUNDS; round++) {
      const before = process.cpuUsage();
      await scenario();
      const { user, system } = process.cpuUsage(before);
      rounds.push((user + system) / 1000);
    }
    times[name] = median(rounds);
  }
  process.send(times);
}
