// Runs the manual's server with players and chat as printed, except for its ports.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import { test } from "node:test";

import WebSocket from "ws";

import { startNode } from "../harness/nodes.mjs";
import { freePorts, isListening } from "../harness/ports.mjs";
import { TIMEOUT, exited, until } from "../harness/processes.mjs";

const root = new URL("../..", import.meta.url);
const [script] = /\/\/ social\.mjs.*?(?=```)/s.exec(
  fs.readFileSync(new URL("docs/guides/nodejs/nodejs.md", root), "utf8"),
);

/** Starts two servers, and a node that observes them. */
async function startServers(context) {
  const node = await startNode();
  context.after(() => node.kill());
  const ports = await freePorts(2);
  const children = [];
  for (const PORT of ports) {
    const env = {
      PORT,
      HEADCOUNT_LISTEN: "127.0.0.1:0",
      HEADCOUNT_SEEDS: node.me().address,
      HEADCOUNT_JOIN_TIMEOUT: "2m",
      HEADCOUNT_DETECTION_TIME: "10s",
      HEADCOUNT_LIMITS_HOME_WAIT: "60s",
      HEADCOUNT_LIMITS_SUBSCRIBE_WAIT: "60s",
    };
    const child = spawn(process.execPath, ["--input-type=module", "-e", script], {
      cwd: root,
      env,
      stdio: ["ignore", "ignore", "inherit"],
    });
    context.after(() => child.kill("SIGKILL"));
    children.push(child);
    await until(() => isListening(PORT));
  }

  /** Resolves once the player has been welcomed or refused. `early` is sent as soon as the socket opens. */
  async function connect(server, query, early = []) {
    const socket = new WebSocket(`ws://127.0.0.1:${ports[server]}/?table=1&${query}`);
    context.after(() => socket.terminate());
    const player = { socket, messages: [], send: (message) => socket.send(JSON.stringify(message)) };
    socket.on("message", (data) => player.messages.push(JSON.parse(data))).on("close", (code) => (player.code = code));
    socket.on("open", () => early.forEach(player.send));
    await until(() => player.code ?? player.messages.some(({ welcome }) => welcome));
    return player;
  }
  return { node, children, connect };
}

test("the manual's server has friends, seats and chat across two processes", TIMEOUT, async (context) => {
  const { node, connect } = await startServers(context);
  const statusOf = (player, friend) =>
    player.messages.flatMap(({ friends }) => friends?.players[friend] ?? []).at(-1)?.meta.status;

  const alice = await connect(0, "name=alice&friend=bob");
  const bob = await connect(1, "name=bob");
  bob.send({ say: "hello", status: "away", befriend: "alice" });
  await until(() => alice.messages.find(({ line }) => line)?.line, { from: "bob", text: "hello" });
  await until(() => [statusOf(alice, "bob"), statusOf(bob, "alice")], ["away", "online"]);

  const early = [{ say: "first" }, { say: "second" }];
  const others = await Promise.all([1, 2, 3, 4, 5].map((number) => connect(number % 2, `name=p${number}`, early)));
  assert.deepEqual(others.map(({ code }) => code).filter(Boolean), [4000]);

  // Messages that arrive while the server is still seating the player are kept, in order.
  for (const player of others.filter(({ code }) => !code)) {
    const name = player.messages.find(({ welcome }) => welcome).welcome;
    const said = () => alice.messages.filter(({ line }) => line?.from === name).map(({ line }) => line.text);
    player.send({ say: "welcomed" });
    await until(() => said().includes("welcomed"));
    assert.deepEqual(said(), ["first", "second", "welcomed"]);
  }

  bob.socket.send("not JSON");
  assert.equal((await once(bob.socket, "close"))[0], 1008);
  await until(() => Promise.all(["table:1", "online"].map((name) => node.roster(name).count())), [5, 5]);
});

const isAway = async (node, name) => (await node.roster("table:1").get(name))[0]?.away;

test("it leaves in a deploy, and its players keep their seats", TIMEOUT, async (context) => {
  const { node, children, connect } = await startServers(context);
  const players = await Promise.all([1, 2, 3, 4, 5, 6].map((number) => connect(1, `name=p${number}`)));
  children[1].kill("SIGTERM");
  assert.deepEqual(await exited(children[1]), [0, null]);
  await until(() => players.map(({ code }) => code), Array(6).fill(1012));
  assert.equal(await isAway(node, "p1"), true);
  assert.equal((await connect(0, "name=stranger")).code, 4000);
  assert.equal((await connect(0, "name=p1")).code, undefined);
});

test("it disconnects a client that falls silent, and one that reads too slowly", TIMEOUT, async (context) => {
  const { node, connect } = await startServers(context);
  const [silent, healthy] = [await connect(0, "name=silent"), await connect(0, "name=healthy")];
  silent.socket.pause();
  await until(() => isAway(node, "silent"));
  assert.equal(healthy.code, undefined);
  healthy.socket.close();

  const slow = await connect(1, "name=slow");
  slow.socket.on("error", () => undefined).pause();
  await until(async () => {
    slow.socket.pong();
    await node.channel("table:1").publish("x".repeat(200_000));
    return isAway(node, "slow");
  });
});
