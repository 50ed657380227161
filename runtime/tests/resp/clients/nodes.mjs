// Clusters of `headcount` CLI processes on loopback.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { fileURLToPath } from "node:url";

import Redis from "ioredis";

import { freePorts } from "./ports.mjs";
import { HUNG_MS, until } from "./until.mjs";

/** The logins that `start-node` sets. */
export const PASSWORD = "default-secret";
export const USER = { username: "web", password: "web-secret" };

/**
 * Starts `count` nodes, with the environment variables in `settings`. Each has a `host` and `port` for clients,
 * `stop(signal)`, which returns the exit code, and `startAgain(peers)`, which returns a new node on the same port.
 */
export async function startNodes(count, settings = {}) {
  const nodes = [];
  try {
    // A port that the system had chosen could be given away while its node restarts.
    for (const [at, port] of (await freePorts(count)).entries()) {
      nodes.push(await startNode("abc"[at], nodes, { ...settings, RESP_PORT: port }));
    }
  } catch (error) {
    await stopAll(nodes);
    throw error;
  }
  return nodes;
}

/** Waits until the other node knows of this one's subscriptions. SUBSCRIBE waits only half a second for a stalled peer. */
export async function waitForSubscriptions({ host, port }) {
  const redis = new Redis({ host, port, password: PASSWORD, connectTimeout: HUNG_MS });
  try {
    await redis.set("replicated", Math.random());
    assert.equal(await redis.wait(1, HUNG_MS), 1);
  } finally {
    redis.disconnect();
  }
}

/** Kills nodes or servers. */
export const stopAll = (processes) => Promise.all(processes.map((process) => process.stop("SIGKILL")));

async function startNode(name, peers, settings) {
  const seeds = peers.length > 0 ? ["--seeds", peers.map(({ address }) => address).join(), "--require-join"] : [];
  const options = { detached: true, env: { ...process.env, ...settings } };
  const child = spawn(fileURLToPath(new URL("start-node", import.meta.url)), [name, ...seeds], options);
  const exited = once(child, "exit");
  const stop = async (signal) => {
    child.kill(signal);
    return (await exited)[0];
  };
  const printed = { stdout: "", stderr: "" };
  for (const stream of Object.keys(printed)) child[stream].on("data", (text) => (printed[stream] += text));
  const ready = () => /^ready \S+ (\S+) /.exec(printed.stdout);
  const respPort = () => /redis:\/\/127\.0\.0\.1:(\d+)\D/.exec(printed.stderr);
  try {
    await until(() => child.exitCode !== null || Boolean(ready() && respPort()));
    assert.equal(child.exitCode, null);
  } catch (cause) {
    await stop("SIGKILL");
    throw new Error(`node ${name} did not start:\n${printed.stderr}`, { cause });
  }
  const port = Number(respPort()[1]);
  const startAgain = (others) => startNode(name, others, settings);
  return { name, address: ready()[1], host: "127.0.0.1", port, stop, startAgain };
}
