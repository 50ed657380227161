// Durable rooms on real processes, with each supported version of Colyseus and its SDK.
//
// With HEADCOUNT_LONG=1, the proof has 60 bots, all tests also run on Colyseus 0.17, and the slow scenarios run.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { after, describe, test } from "node:test";
import { clearInterval, setInterval } from "node:timers";
import { promisify } from "node:util";

import { freePorts } from "../../harness/ports.mjs";
import { exited, stopAll, until } from "../../harness/processes.mjs";
import { Cluster, current, previous } from "./cluster.mjs";
import { prove } from "./proof.mjs";

after(stopAll);

const isLong = Boolean(process.env.HEADCOUNT_LONG);
const older = isLong && (await previous(after));
const stacks = isLong ? [current, older] : [current];

/** The SDK's decoder reports an inconsistent state only on the console. */
const decoderReports = [];
console.warn = console.error = (message) =>
  /refId|schema/.test(String(message)) && decoderReports.push(String(message));

function scenario(stack, name, { long, ...options }, run) {
  test(`${stack.version}: ${name}`, { skip: long && !isLong && "needs HEADCOUNT_LONG=1" }, async (t) => {
    const cluster = new Cluster(stack, options);
    t.after(() => cluster.close());
    await run(cluster, t);
  });
}

function temporaryDirectory(t) {
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), "headcount-"));
  t.after(() => fs.rmSync(directory, { recursive: true, maxRetries: 5 }));
  return directory;
}

const hasNote = async (server, pattern) => (await server.ask("notes")).some((note) => pattern.test(note));
const claimKey = (roomId) => `headcount:actor:1:colyseus/game:${roomId}`;
const snapshotsOf = (server, { birth }) => server.ask("data", "hgetall", `headcount:saved:1:colyseus/game:${birth}`);

async function claimOf(server, roomId) {
  const [node, term, epoch, birth] = (await server.ask("data", "get", claimKey(roomId)))?.split(" ") ?? [];
  return node ? { node, term, epoch, birth } : null;
}

/** Runs a command of the console on a server's node. */
async function ask({ address }, ...command) {
  const cli = new URL("../../../bin/headcount.js", import.meta.url).pathname;
  return (await promisify(execFile)(process.execPath, [cli, "ask", address, ...command])).stdout;
}

describe("durable rooms", { concurrency: 3 }, () => {
  for (const stack of stacks) {
    scenario(stack, "bots play through a rolling restart, a crash and a pause", { detectionTime: "3s" }, (cluster) =>
      isLong ? prove(cluster, 60, 7_000) : prove(cluster, 8, 0),
    );

    scenario(
      stack,
      "a room moves with everything that it had, and resumes after a crash",
      { settings: { saveInterval: 60_000 } },
      async (cluster) => {
        cluster.prepare(4);
        const first = await cluster.start();
        const roomId = await first.ask("create", "game", { map: "desert" });
        const bots = [await cluster.join(roomId, "ann"), await cluster.join(roomId, "bob")];
        const [ann, bob] = bots;
        const seat = await first.ask("reserve", roomId, { name: "cat" });
        const patientId = await first.ask("create", "patient");
        const absent = await cluster.join(patientId, "dan");
        const unseen = await cluster.join(patientId, "eve");
        for (const { room } of [absent, unseen]) room.reconnection.maxRetries = 0;
        // Not `connection.close(4010)`: the SDK would discard its state at once, and still decode the patches in flight.
        cluster.cut(absent);
        await until(() => hasNote(first, /^onDrop \S+ dan/));
        ann.room.send("roll", 6);
        ann.room.send("scout", bob.id);
        ann.room.send("configure", { metadata: { round: 2 }, private: true, locked: true, maxClients: 5 });
        await until(() => ann.room.state.players.get(bob.id).plan);
        const annOnClient = ann.room.state.players.get(ann.id);
        const { createdAt } = await cluster.listing(roomId);

        // A deploy, while points are under way.
        // With three, those that survive the crash below are a majority.
        await Promise.all([cluster.start(), cluster.start(), cluster.start()]);
        const timer = setInterval(() => bots.forEach((bot) => bot.sent < 500 && bot.point()), 2).unref();
        await until(() => ann.counted > 5);
        const resumeBob = cluster.stall(bob);
        const oldConnection = cluster.connectionOf(ann);
        const stopped = cluster.stop(first);
        // Ann is back while the room still waits for Bob. Had it accepted her connection, it would lose what she sends.
        await until(() => cluster.connectionOf(ann) !== oldConnection);
        const { sent } = ann;
        await until(() => ann.sent >= Math.min(sent + 20, 500));
        bob.point();
        resumeBob();
        const notes = await stopped;
        clearInterval(timer);
        assert.deepEqual(
          notes.filter((note) => note.includes(roomId)),
          [`onUnloadRoom ${roomId}`],
        );
        await cluster.countAll(bots);
        await cluster.converge(bots);
        assert.equal(ann.drops, 1, "a client waits for a moving room");
        const moved = await cluster.room(roomId);
        assert.deepEqual(moved.options, { map: "desert" });
        assert.match(moved.dice, /^Map\(1\) { '.+' => { eyes: 6n, at: 1970-01-01T00:00:00.000Z } }$/);
        assert.equal(moved.swords, Object.values(moved.state.items).filter(({ edge }) => edge).length);
        await until(async () => (await cluster.listing(roomId)).processId === moved.server.processId);
        const listing = {
          name: "game",
          roomId,
          processId: moved.server.processId,
          clients: 3,
          maxClients: 5,
          metadata: { round: 2 },
          private: true,
          locked: true,
          unlisted: false,
          durable: true,
          createdAt,
        };
        assert.deepEqual(await cluster.listing(roomId), listing);
        if (stack === current)
          assert.equal(ann.room.state.players.get(ann.id), annOnClient, "clients keep their objects");

        // Views show what they did before, and no more.
        for (const bot of bots) bot.room.send("tell", `new secret of ${bot.id}`);
        for (const { room, id } of bots) await until(() => room.state.players.get(id).secret === `new secret of ${id}`);
        await cluster.converge(bots);
        assert.equal(ann.room.state.players.get(bob.id).plan, "plan of bob");
        assert.deepEqual(
          [bob.room.state.players.get(ann.id).secret, bob.room.state.players.get(ann.id).plan],
          [undefined, undefined],
        );

        // A reserved seat is still valid. So is the token of an absent player, while a seat that is not reclaimed is freed.
        bots.push(await cluster.adopt(await cluster.client().consumeSeatReservation(seat)));
        const patient = await cluster.room(patientId);
        await until(() => hasNote(patient.server, /^onLeave \S+ eve/));
        await until(async () => (await cluster.listing(patientId)).clients === 1);
        const back = await cluster.adopt(await cluster.client().reconnect(absent.room.reconnectionToken));
        assert.deepEqual([...back.room.state.players.keys()], [absent.id]);
        await back.room.leave();
        await until(() => hasNote(patient.server, /^onDispose/));

        // A crash rolls back to the last snapshot, also on the clients.
        bob.point("savedPoint");
        await until(() => bob.counted === bob.sent);
        const saved = (await cluster.room(roomId)).state;
        for (let count = 0; count < 4; count++) ann.point();
        ann.room.send("win");
        await until(() => bots.every(({ room }) => room.state.winner));
        await cluster.kill(moved.server);
        assert.deepEqual((await cluster.room(roomId)).state, saved);
        await cluster.converge(bots);
        for (const bot of [...bots, ...bots]) bot.point();
        await until(async () => (await cluster.room(roomId)).state.players[bob.id].score === bob.sent);
        await cluster.converge(bots);

        // A room that ends leaves nothing behind.
        const { server: last } = await cluster.room(roomId);
        const claim = await claimOf(last, roomId);
        ann.room.send("end");
        await until(() => bots.every(({ leftWith }) => leftWith === 4000));
        await until(
          async () =>
            Object.keys(await snapshotsOf(last, claim)).length === 0 &&
            hasNote(last, new RegExp(`^onDispose ${roomId}`)),
        );
        assert.deepEqual(
          [await claimOf(last, roomId), await last.ask("listings"), await last.ask("users")],
          [null, [], 0],
        );
      },
    );
  }

  for (const [ending, gracefullyShutdown] of [
    ["shuts down", true],
    ["exits at once", false],
  ]) {
    scenario(
      current,
      `a room is set aside after two uncaught exceptions, at which its process ${ending}`,
      { gracefullyShutdown, long: true },
      async (cluster, t) => {
        cluster.prepare(3);
        // Without a disk, the second process would be the last replica, and would not try the room.
        const first = await cluster.start({ name: "persistent", dataDir: temporaryDirectory(t) });
        const bombId = await first.ask("create", "bomb", { isAsync: gracefullyShutdown });
        const bot = await cluster.join(await first.ask("create", "game"), "ann");
        bot.point("savedPoint");
        await until(() => bot.counted === 1);
        // Each process has both rooms when it ends.
        for (let count = 0; count < 2; count++) {
          const [server] = cluster.servers;
          await until(async () => (await server.ask("has", bombId)) && server.ask("has", bot.room.roomId));
          await cluster.start();
          cluster.remove(server);
          server.child.kill("SIGHUP");
          assert.deepEqual(await exited(server.child), [1, null]);
        }
        const [last] = cluster.servers;
        await cluster.converge([bot]);
        assert.equal(bot.room.state.players.get(bot.id).score, 1);
        await until(async () => !(await cluster.listing(bombId)));
        assert.match(
          await ask(last, "ACTORS", "FAILED"),
          new RegExp(`^[^\\n]*\\ncolyseus/bomb +${bombId} .*have ended 2 processes: Error: the bomb went off"\\n$`),
        );
        await ask(last, "ACTORS", "RESTART", "colyseus/bomb");
        await until(() => cluster.listing(bombId));
      },
    );
  }

  for (const stack of stacks) {
    scenario(
      stack,
      "full and draining processes create their rooms in others",
      { settings: { capacity: 2 } },
      async (cluster) => {
        cluster.prepare(2);
        const servers = [await cluster.start(), await cluster.start()];
        const [first, second] = servers;
        const createOn = async (server) =>
          (await cluster.room(await first.ask("create", "game", { map: "desert" }))).server === server;
        const bot = await cluster.join(await first.ask("create", "game"), "ann");
        await first.ask("drain");
        await until(
          async () =>
            JSON.parse(await first.ask("data", "hget", "headcount:hosts:1", `colyseus/game:${first.name}`)).is_draining,
        );
        assert.deepEqual([await createOn(second), await createOn(second)], [true, true]);
        await assert.rejects(first.ask("create", "game"), /no server can take another room/);
        assert.match(await ask(first, "ACTORS"), /colyseus\/game +server-1 +2 +2/);
        assert.ok(!(await hasNote(first, /^drained|^onDispose/)));
        await bot.room.leave();
        await until(() => hasNote(first, /^drained/));
      },
    );
  }

  scenario(
    current,
    "at the memory limit, a client follows its room to a new process",
    { limits: { maxMemoryBytes: "1MiB" }, long: true },
    async (cluster) => {
      cluster.prepare(2);
      const first = await cluster.start();
      const roomId = await first.ask("create", "game");
      const bot = await cluster.join(roomId, "ann");
      await first.ask("data", "set", "ballast", "x".repeat(1 << 20));
      const second = await cluster.start();
      await cluster.stop(first);
      await assert.rejects(second.ask("data", "set", "more", "x"), /OOM/);
      assert.ok(await second.ask("data", "hget", "headcount:colyseus:forwarding", second.processId));
      await until(async () => (await cluster.listing(roomId)).processId === second.processId);
      bot.point();
      await cluster.countAll([bot]);
    },
  );

  scenario(
    current,
    "rooms are rebalanced with their players, unless they would lose something",
    { long: true },
    async (cluster) => {
      const first = await cluster.start();
      const bots = [];
      for (const name of ["game", "forgetful"]) {
        for (let count = 0; count < 10; count++) bots.push(await cluster.join(await first.ask("create", name), "ann"));
      }
      for (const bot of bots) bot.point();
      const second = await cluster.start();
      await until(async () => (await second.ask("rooms")).length >= 3);
      await cluster.countAll(bots);
      await cluster.converge(bots);
      assert.ok(bots.slice(10).every(({ drops }) => drops === 0));
    },
  );

  test("0.17: the tests in one process", { skip: !isLong && "needs HEADCOUNT_LONG=1" }, async () => {
    const names = isLong
      ? [
          "schema",
          "unknown-fields",
          "comparison",
          "placeholders",
          "matchmade",
          "seats",
          "hooks",
          "losses",
          "supervision",
        ]
      : ["schema", "comparison"];
    // Without this variable, the file would report to this test's runner.
    const env = { ...process.env, NODE_TEST_CONTEXT: undefined };
    for (const name of names)
      await promisify(execFile)(process.execPath, [`durable/in-process/${name}.test.mjs`], {
        cwd: older.project,
        env,
        maxBuffer: Infinity,
      }).catch(({ stdout, stderr }) => assert.fail(stdout + stderr));
  });

  scenario(
    current,
    "a snapshot that a new version cannot read is kept for a rollback",
    { long: true },
    async (cluster) => {
      const old = await cluster.start();
      const roomId = await old.ask("create", "game");
      const bot = await cluster.join(roomId, "ann");
      bot.point();
      const incompatible = await cluster.start({ roundType: ["number"] });
      await cluster.stop(old);
      await until(() =>
        hasNote(
          incompatible,
          /could not restore the room .* State.round was saved with the type "value", but now has the type "array of value"/,
        ),
      );
      await until(async () => (await cluster.listing(roomId)).locked);
      assert.ok(!(await hasNote(incompatible, /^onDispose|^onLeave/)));

      const rolledBack = await cluster.start();
      await cluster.converge([bot]);
      assert.equal(bot.room.state.players.get(bot.id).score, 1);
      assert.equal((await cluster.room(roomId)).server, rolledBack);
      await until(async () => !(await cluster.listing(roomId)).locked);
    },
  );

  /** Creates a room in a server that has a new field, and gives that a value. */
  async function createWithSkin(cluster, server) {
    const roomId = await server.ask("create", "game");
    const { room } = await cluster.join(roomId, "ann");
    room.send("assign", { skin: "gold" });
    await until(() => room.state.skin, "gold");
    return roomId;
  }

  scenario(
    current,
    "a room never returns to a process with a lower snapshotVersion",
    { long: true },
    async (cluster) => {
      const next = { newFields: { skin: "string" }, settings: { snapshotVersion: 1 } };
      cluster.prepare(3);
      const [old, canary] = [await cluster.start(), await cluster.start(next)];
      const roomId = await createWithSkin(cluster, canary);
      await cluster.stop(canary);
      await until(async () => /colyseus\/game.*cannot read 1 snapshot/.test(await ask(old, "ACTORS")));
      assert.equal((await cluster.rooms()).size, 0);
      await cluster.start(next);
      assert.equal((await cluster.room(roomId)).state.skin, "gold");
    },
  );

  scenario(
    current,
    "without a snapshotVersion, an old process keeps the fields that it does not know",
    { long: true },
    async (cluster) => {
      const next = { newFields: { skin: "string" } };
      cluster.prepare(3);
      const [old, canary] = [await cluster.start(), await cluster.start(next)];
      const roomId = await createWithSkin(cluster, canary);
      await cluster.stop(canary);
      assert.equal((await cluster.room(roomId)).server, old);
      await cluster.start(next);
      await cluster.stop(old);
      assert.equal((await cluster.room(roomId)).state.skin, "gold");
    },
  );

  const rareSaves = { settings: { saveInterval: 60_000 } };
  scenario(
    current,
    "after a kill of the leader, a room resumes with its confirmed saves",
    rareSaves,
    async (cluster) => {
      cluster.prepare(3);
      const [leader, second] = [await cluster.start(), await cluster.start(), await cluster.start()];
      await until(async () => (await ask(second, "MEMBERS")).match(/voter|leader/g)?.length >= 3);
      const roomId = await leader.ask("create", "game");
      const bot = await cluster.join(roomId, "ann");
      bot.point("savedPoint");
      await until(() => bot.counted, 1);
      const { term } = await claimOf(leader, roomId);
      await cluster.kill(leader);
      assert.equal((await cluster.room(roomId)).state.players[bot.id].score, 1);
      await until(async () => !(await second.ask("data", "get", `headcount:lease:1:${term}`)));
      await cluster.converge([bot]);
    },
  );

  scenario(current, "rooms survive a full shutdown with dataDir", { long: true }, async (cluster, t) => {
    const dataDir = temporaryDirectory(t);
    const seeds = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
    const startBoth = () =>
      Promise.all(seeds.map((listen, index) => cluster.start({ name: `disk-${index}`, listen, seeds, dataDir })));
    const servers = await startBoth();
    const bots = [];
    for (const server of servers) bots.push(await cluster.join(await server.ask("create", "game"), "ann"));
    for (const bot of [...bots, ...bots]) bot.point();
    await until(() => bots.every(({ counted }) => counted === 2));
    await Promise.all(servers.map((server) => cluster.stop(server)));

    await startBoth();
    await cluster.converge(bots);
    assert.deepEqual(
      bots.map(({ room, id }) => room.state.players.get(id).score),
      [2, 2],
    );
  });

  scenario(
    current,
    "joins do not wait for the rooms of a persistent node that has not restarted",
    { long: true },
    async (cluster, t) => {
      const dataDir = temporaryDirectory(t);
      cluster.prepare(3);
      const server = await cluster.start({ name: "here", dataDir });
      const roomId = await server.ask("create", "game");
      const bot = await cluster.join(roomId, "ann");
      // What another persistent node leaves behind when it stops at the same time.
      await server.ask("data", "hset", "headcount:disks", "missing", "");
      await cluster.stop(server);

      const restarted = await cluster.start({ name: "here", dataDir });
      await assert.rejects(
        cluster.client().joinById(roomId),
        /is waiting for a server that has not restarted; try again in \d+ s/,
      );
      const newcomer = await cluster.adopt(await cluster.client().joinOrCreate("game"));
      assert.notEqual(newcomer.room.roomId, roomId);
      assert.ok(
        await hasNote(
          restarted,
          /durable rooms wait up to 60 s for missing persistent nodes.*npx headcount ask .* FORGET missing/,
        ),
      );

      // A room that was running when a process started has no newer snapshot elsewhere, so it fails over as usual.
      const next = await cluster.start({ publicAddress: "game.example" });
      await cluster.kill(restarted);
      await cluster.room(newcomer.room.roomId);
      assert.ok(!(await cluster.rooms()).has(roomId));
      await next.ask("data", "hdel", "headcount:disks", "missing", "here");
      await cluster.converge([bot, newcomer]);
      for (const warning of [/publicAddress.*durable rooms/, /publicAddress.*forwardWebSockets/])
        assert.ok(await hasNote(next, warning));
    },
  );

  scenario(
    current,
    "snapshots, ids and claims in one process",
    { settings: { saveInterval: 50 }, limits: { maxValueBytes: "64KiB" } },
    async (cluster) => {
      const server = await cluster.start();
      const roomId = await server.ask("create", "game", { id: "fixed" });
      const bot = await cluster.join(roomId, "ann");
      const claim = await claimOf(server, roomId);
      const snapshot = async () => (await snapshotsOf(server, claim))[claim.epoch];

      // Each snapshot has the room's clock, so an unchanged text means that none was written while another room took two.
      const other = await cluster.join(await server.ask("create", "game"), "bob");
      const otherClaim = await claimOf(server, other.room.roomId);
      const saveOther = async () => {
        other.point();
        await until(async () =>
          String(Object.values(await snapshotsOf(server, otherClaim))).includes(`${other.id} ${other.sent}`),
        );
      };
      await saveOther();
      const idle = await snapshot();
      await saveOther();
      await saveOther();
      assert.equal(await snapshot(), idle, "a room that has not changed is not saved");
      bot.room.send("roll", 5);
      await until(async () => (await snapshot()).includes(`{"$":"bigint","value":"5"}`));

      // A connection that is lost again during the reconnection does not cost the seat.
      other.room.send("cut");
      await until(() => other.reconnections === 1 || other.leftWith);
      await cluster.converge([other]);

      // The SDK sends as soon as its socket is open, but Colyseus listens only after `onReconnect`. 1,000 messages are kept.
      other.room.send("cutAndDelay", 1_001);
      await until(() => !other.isConnected && other.room.connection.isOpen);
      for (let count = 0; count < 1_000; count++) other.point();
      other.room.send("point");
      await cluster.countAll([other]);
      assert.ok(await hasNote(server, /dropped 1 of the messages that a client sent while it was reconnecting/));

      // A change that is in the full state must not reach the client again in the next patch.
      other.room.send("cutAndRotateLog");
      await until(() => other.room.state.log.some((line) => line.startsWith("was")));
      other.point();
      await until(() => other.room.state.players.get(other.id).score === other.sent);
      await cluster.converge([other]);

      // A value that cannot be saved is reported with its path: to the client that creates the room, or in a warning.
      await assert.rejects(
        cluster.client().create("game", { keep: "floats" }),
        /onCacheRoom\(\)\.kept\.heights is a Float32Array/,
      );
      const warnings = {
        instance: /onCacheRoom\(\)\.kept\[0] is an instance of Deck/,
        function: /onCacheRoom\(\)\.kept\.shuffle is a function/,
        floats: /could not save the room .*kept\.heights is a Float32Array/,
      };
      for (const [kind, warning] of Object.entries(warnings)) {
        other.room.send("keep", kind);
        await until(() => hasNote(server, warning));
      }
      other.room.send("keep", "instance");
      await saveOther();
      assert.equal((await server.ask("notes")).filter((note) => warnings.instance.test(note)).length, 1);

      // A client's join options cannot keep the room from being saved.
      const nested = Array.from({ length: 96 }).reduce((inner) => ({ inner }), {});
      for (const options of [nested, { name: "x".repeat(256 * 1024) }])
        await server.ask("reserve", other.room.roomId, options);
      await saveOther();

      const small = await snapshot();
      bot.room.send("pad", 64 * 1024);
      await until(() => hasNote(server, /could not save the room fixed.*max_value_bytes/));
      assert.equal(await snapshot(), small);
      bot.room.send("pad", 3);
      await until(async () => (await snapshot()).includes(`"xxx"`));

      assert.equal(await server.ask("create", "game", { id: "fixed" }), roomId);
      assert.equal((await cluster.room(roomId)).clients, 1, "a second room with the same id is discarded");

      // What a healed partition leaves: first the claim of a minority, and then that of a majority.
      const overwrite = (isDoubtful) =>
        server.ask(
          "data",
          "set",
          claimKey(roomId),
          `other term ${isDoubtful ? 10 : 21} ${claim.birth}${isDoubtful ? " doubtful" : ""}`,
        );
      await overwrite(true);
      await until(async () => (await claimOf(server, roomId)).term === claim.term);
      await until(async () => String(Object.keys(await snapshotsOf(server, claim))) === "11");
      assert.equal(bot.reconnections, 0);
      await overwrite(false);
      await until(() => hasNote(server, /has lost its claim on the room fixed/));
      await until(() => bot.reconnections === 1);
    },
  );
});

test("no client's decoder has met an unknown object", () => assert.deepEqual(decoderReports, []));
