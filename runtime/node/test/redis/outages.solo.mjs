// Outages of Redis, with the default timeouts.
import assert from "node:assert/strict";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { test } from "node:test";

import { Node } from "headcount";

import { TIMEOUT, until } from "../harness/processes.mjs";
import { startProxy } from "../harness/proxy.mjs";
import { askRedis, skip, startRedis } from "../harness/redis.mjs";
import { startServersWith } from "../harness/social.mjs";
import { nextWarning } from "../harness/warnings.mjs";

const OPTIONS = { ...TIMEOUT, skip };

async function startTemporaryRedis(context, options) {
  const redis = await startRedis(options);
  context.after(() => redis.crash());
  return redis;
}

test("in an outage, calls reject with a code, and afterwards subscribers get a gap", OPTIONS, async (context) => {
  const redis = await startTemporaryRedis(context);
  const proxy = await startProxy(redis.port);
  const node = await Node.start({ backend: `redis://127.0.0.1:${proxy.port}`, redis: { lease: "10m" } });
  context.after(() => node.kill());
  const [room, chat, gap] = [node.roster("room", { reportOffline: true }), node.channel("chat"), context.mock.fn()];
  await chat.subscribe(() => {}, { gap });
  const [stays, leaves] = [await room.track("stays", 1), await room.tryTrack("leaves", 1, 2)];
  await Promise.all([room.watch(() => {}), room.follow([], () => {})]);

  proxy.holdReplies(true);
  await assert.rejects(node.presence.incr("sent"), { code: "BACKEND", outcome: "unknown" });
  proxy.setDown(true);
  proxy.holdReplies(false);
  await until(() => node.stats().cluster.connected, false);
  // The test would fail at an unhandled rejection.
  const warned = nextWarning(/a message or an update has failed/);
  void [chat.publish(1), node.presence.publish("chat", 1), stays.update(2)];
  const freed = leaves.end();
  const calls = [
    ...Array.from({ length: 1_000 }, () => chat.publish(1)),
    node.presence.set("unsent", 1),
    room.track("ann", 1),
    room.tryTrack("ann", 1, 9),
    room.kick("ann"),
    room.count(),
    room.watch(() => {}),
    room.follow([], () => {}),
    chat.subscribe(() => {}),
  ];
  await Promise.all(calls.map((call) => assert.rejects(call, (error) => error.code === "BACKEND" && !error.outcome)));
  await warned;
  assert.equal(await freed, false);

  proxy.setDown(false);
  await until(() => gap.mock.callCount() > 0);
  await until(() => room.list().then(Object.keys, String), ["stays"]);
  assert.equal(await node.presence.exists("unsent"), 0);

  proxy.setDown(true);
  const leaveWarned = nextWarning(/could not leave gracefully/);
  assert.match(await node.leave(), /may remain/);
  await leaveWarned;
});

/** Seats six players on the manual's two servers. */
async function fillTable(context, variables) {
  const { children, connect } = await startServersWith(context, variables);
  const players = [];
  for (const seat of [0, 1, 2, 3, 4, 5]) players.push(await connect(seat % 2, `name=p${seat}&friend=p0`));
  players[0].send({ say: "before" });
  await until(() => players.every(({ messages }) => messages.some(({ line }) => line)));
  return { children, connect, players };
}

/** Waits until the servers work again. A player whose call fails is disconnected, so visitors find that out. */
async function assertTableSurvives({ children, connect, players }) {
  for (const server of [0, 1])
    await until(async () => {
      const { socket, code } = await connect(server, `name=visitor${server}`, { table: 2 });
      socket.close();
      return code === undefined;
    });
  assert.equal((await connect(0, "name=stranger")).code, 4000);
  players[0].send({ say: "back", status: "back" });
  const has = ({ messages }) =>
    messages.some(({ gap }) => gap) &&
    messages.some(({ line }) => line?.text === "back") &&
    messages.some(({ friends }) => friends?.players.p0?.[0].meta.status === "back");
  await until(() => players.every(has));
  assert.ok([...children.map(({ exitCode }) => exitCode), ...players.map(({ code }) => code)].every((code) => !code));
}

test(
  "the manual's server keeps its table through a restart of Redis, and through kill -9",
  OPTIONS,
  async (context) => {
    const redis = await startTemporaryRedis(context);
    const table = await fillTable(context, { HEADCOUNT_BACKEND: `redis://127.0.0.1:${redis.port}` });
    await redis.crash();
    await startTemporaryRedis(context, { port: redis.port });
    await assertTableSurvives(table);

    table.children[0].kill("SIGKILL");
    await until(() => table.players[1].messages.some(({ friends }) => friends?.players.p0?.[0].away));
    assert.equal((await table.connect(1, "name=stranger")).code, 4000);
    assert.equal((await table.connect(1, "name=p0")).code, undefined);
  },
);

test("it keeps its table through a failover with Sentinel", OPTIONS, async (context) => {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), "headcount-"));
  const flags = ["--save", "", "--dir", directory, "--repl-diskless-sync-delay", "0"];
  const primary = await startTemporaryRedis(context, { flags });
  const replica = await startTemporaryRedis(context, { flags: [...flags, "--replicaof", "127.0.0.1", primary.port] });
  await until(async () => (await askRedis(replica.port, "ROLE"))[3], "connected");
  const file = path.join(directory, "sentinel.conf");
  fs.writeFileSync(
    file,
    `sentinel monitor game 127.0.0.1 ${primary.port} 1\nsentinel down-after-milliseconds game 2000\n`,
  );
  const sentinel = await startTemporaryRedis(context, { flags: [file, "--sentinel"] });
  context.after(() => fs.rmSync(directory, { recursive: true }));
  await until(
    async () => (await askRedis(sentinel.port, "SENTINEL", "REPLICAS", "game"))[0]?.["master-link-status"],
    "ok",
  );

  const table = await fillTable(context, {
    HEADCOUNT_BACKEND: "redis",
    HEADCOUNT_REDIS_SENTINELS: `127.0.0.1:${sentinel.port}`,
    HEADCOUNT_REDIS_PRIMARY_NAME: "game",
  });
  await primary.crash();
  await assertTableSurvives(table);
});
