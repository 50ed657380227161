// A server with the settings of production, which knows nothing of tests. Its argument adds to its node's options.
import { spawn } from "node:child_process";
import http from "node:http";

import { Node } from "headcount";

// As if it had loaded a file `.env`.
process.env.HEADCOUNT_CLUSTER = "production";

const node = await Node.start({
  name: "game",
  listen: "127.0.0.1:7946",
  seeds: ["127.0.0.1:1"],
  requireJoin: true,
  clusterSize: 9,
  voters: ["a", "b", "c"],
  keysFile: "no-such-file",
  fromEnv: true,
  ...JSON.parse(process.argv[2] ?? "{}"),
});
await node.ready();
await node.roster("servers").track(node.me().name, null);

const routes = {
  servers: async () => Object.keys(await node.roster("servers").list()).sort(),
  incr: () => node.presence.atomic().incr("grants"),
  save: () => node.save().then(() => "saved"),
  set: () => node.presence.set("key", "x".repeat(100)).then(() => "set"),
  greeting: () => process.env.GREETING,
  spawn: () => spawn(process.execPath, ["-e", "setTimeout(() => {}, 600_000)"], { stdio: "ignore" }).pid,
  second: () => Node.start({ listen: "127.0.0.1:0" }),
  fail: () => void setTimeout(() => JSON.parse("a bug")),
};

http
  .createServer(async (request, response) => {
    const result = await Promise.resolve()
      .then(routes[request.url.slice(1)])
      .catch(({ code }) => code);
    response.setHeader("connection", "close").end(JSON.stringify(result ?? null));
  })
  .listen(Number(process.env.PORT), "127.0.0.1");
