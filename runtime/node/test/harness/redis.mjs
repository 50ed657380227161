// A temporary Redis server.
import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";

import { freePorts, isListening } from "./ports.mjs";
import { until } from "./processes.mjs";
import { endWithThisProcess } from "./watchdog.mjs";

/** The `skip` option of a test that needs Redis. */
export const skip = spawnSync("redis-server", ["--version"]).status === 0 ? false : "redis-server is not installed";

export async function startRedis() {
  const [port] = await freePorts(1);
  const redis = spawn("redis-server", ["--port", port, "--bind", "127.0.0.1", "--save", "", "--appendonly", "no"], {
    stdio: "ignore",
  });
  endWithThisProcess(redis);
  await until(() => {
    assert.equal(redis.exitCode, null, "redis-server did not start");
    return isListening(port);
  });
  return { port, end: () => redis.kill() };
}
