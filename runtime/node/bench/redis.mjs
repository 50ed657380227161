// Starts a temporary Redis server on a free port. It ends with this process.
import { spawn } from "node:child_process";
import { once } from "node:events";
import net from "node:net";

import { endWithThisProcess } from "../test/harness/watchdog.mjs";

const isListening = (port, host) =>
  new Promise((resolve) =>
    net
      .connect(port, host)
      .on("connect", () => resolve(true))
      .on("error", () => resolve(false)),
  );

export async function startRedis(host = "127.0.0.1") {
  const free = net.createServer().listen(0, host);
  await once(free, "listening");
  const { port } = free.address();
  await once(free.close(), "close");
  const flags = ["--port", port, "--bind", host, "--save", "", "--protected-mode", "no"];
  const redis = spawn("redis-server", flags, { stdio: "ignore" });
  endWithThisProcess(redis);
  await Promise.race([once(redis, "error").then(([error]) => Promise.reject(error)), once(redis, "spawn")]);
  while (!(await isListening(port, host))) await new Promise((resolve) => setTimeout(resolve, 20));
  return { port, pid: redis.pid, end: () => redis.kill() };
}
