// A temporary Redis server.
import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";

import { createClient } from "redis";

import { freePorts, isListening } from "./ports.mjs";
import { exited, until } from "./processes.mjs";
import { endWithThisProcess } from "./watchdog.mjs";

/** The `skip` option of a test that needs Redis. */
export const skip = spawnSync("redis-server", ["--version"]).status === 0 ? false : "redis-server is not installed";

/** `flags` precede the others, so that they can begin with a file. */
export async function startRedis({ port, flags = ["--save", ""] } = {}) {
  port ??= (await freePorts(1))[0];
  const redis = spawn("redis-server", [...flags, "--port", port, "--bind", "127.0.0.1"], { stdio: "ignore" });
  endWithThisProcess(redis);
  await until(() => {
    assert.equal(redis.exitCode, null, "redis-server did not start");
    return isListening(port);
  });
  const crash = () => (redis.kill("SIGKILL"), exited(redis));
  return { port, end: () => redis.kill(), crash, unref: () => redis.unref() };
}

/** Sends one command on a connection of its own. */
export async function askRedis(port, ...command) {
  const client = await createClient({ url: `redis://127.0.0.1:${port}` }).connect();
  return client.sendCommand(command).finally(() => client.destroy());
}
