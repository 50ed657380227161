// The manual's server with players and chat, as printed, and its players.
import { spawn } from "node:child_process";
import fs from "node:fs";

import WebSocket from "ws";

import { startNode } from "./nodes.mjs";
import { freePorts, isListening } from "./ports.mjs";
import { isOnRedis, redisVariablesOf } from "./redis-backend.mjs";
import { until } from "./until.mjs";

const root = new URL("../..", import.meta.url);
const [script] = /\/\/ social\.mjs.*?(?=```)/s.exec(
  fs.readFileSync(new URL("docs/guides/nodejs/nodejs.md", root), "utf8"),
);

function variablesOf(node) {
  if (isOnRedis) return redisVariablesOf(node);
  return {
    HEADCOUNT_LISTEN: "127.0.0.1:0",
    HEADCOUNT_SEEDS: node.me().address,
    HEADCOUNT_JOIN_TIMEOUT: "2m",
    HEADCOUNT_DETECTION_TIME: "10s",
    HEADCOUNT_LIMITS_HOME_WAIT: "60s",
    HEADCOUNT_LIMITS_SUBSCRIBE_WAIT: "60s",
  };
}

export const isAway = async (node, name) => (await node.roster("table:1").get(name))[0]?.away;

/** Starts two servers, and a node that observes them. */
export async function startServers(context) {
  const node = await startNode();
  context.after(() => node.kill());
  return { node, ...(await startServersWith(context, variablesOf(node))) };
}

/** Starts two servers with these environment variables. */
export async function startServersWith(context, variables) {
  const ports = await freePorts(2);
  const children = [];
  for (const PORT of ports) {
    const env = { PORT, ...variables };
    const child = spawn(process.execPath, ["--input-type=module", "-e", script], {
      cwd: root,
      env,
      stdio: ["ignore", "ignore", "inherit"],
    });
    context.after(() => child.kill("SIGKILL"));
    children.push(child);
    await until(() => isListening(PORT));
  }

  /** Resolves once the player has been welcomed or refused. `early` follows the answer to the greeting at once. */
  async function connect(server, query, { early = [], table = 1, answer = {} } = {}) {
    const socket = new WebSocket(`ws://127.0.0.1:${ports[server]}/?table=${table}&${query}`);
    context.after(() => socket.terminate());
    const player = { socket, messages: [], send: (message) => socket.send(JSON.stringify(message)) };
    socket.on("message", (data) => player.messages.push(JSON.parse(data)));
    socket.on("close", (code, reason) => Object.assign(player, { code, reason: String(reason) }));
    socket.once("message", () => [answer, ...early].forEach(player.send));
    await until(() => player.code ?? player.messages.some(({ welcome }) => welcome));
    return Object.assign(player, { tokens: player.messages.find(({ welcome }) => welcome)?.tokens });
  }
  return { children, connect };
}
