// Starts a temporary Redis server on a free port.
import { spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import net from "node:net";
import os from "node:os";
import path from "node:path";

const isListening = (port) =>
  new Promise((resolve) =>
    net
      .connect(port, "127.0.0.1")
      .on("connect", () => resolve(true))
      .on("error", () => resolve(false)),
  );

export async function startRedis(...args) {
  const free = net.createServer().listen(0, "127.0.0.1");
  await once(free, "listening");
  const { port } = free.address();
  await once(free.close(), "close");
  // A replica writes its first copy to a file.
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), "headcount-redis-"));
  const redis = spawn(
    "redis-server",
    ["--port", port, "--bind", "127.0.0.1", "--save", "", "--appendonly", "no", "--dir", directory, ...args],
    { stdio: "ignore" },
  );
  await Promise.race([once(redis, "error").then(([error]) => Promise.reject(error)), once(redis, "spawn")]);
  while (!(await isListening(port))) await new Promise((resolve) => setTimeout(resolve, 20));
  const end = () => {
    redis.kill();
    fs.rmSync(directory, { recursive: true, force: true });
  };
  return { port, end };
}
