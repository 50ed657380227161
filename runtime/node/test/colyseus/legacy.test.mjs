// Games on Colyseus 0.15 and 0.16, on two processes and with the real client.
//
// The pinned 0.16 is a release that waits for a new room with `brpop`. Later ones wait as 0.17 does.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { after, before, describe, test } from "node:test";
import { fileURLToPath, pathToFileURL } from "node:url";
import { promisify } from "node:util";

import { NODE_OPTIONS } from "../harness/nodes.mjs";
import { freePorts } from "../harness/ports.mjs";
import { HUNG_MS, TIMEOUT, exited, start, stopAll, until } from "../harness/processes.mjs";
import { ONE_VOTER, startVoter, waitForLeader } from "../harness/voter.mjs";

const root = fileURLToPath(new URL("../..", import.meta.url));

// Colyseus gives another process two seconds to reply and a client 15 to connect, which a loaded machine may exceed.
process.env.COLYSEUS_PRESENCE_SHORT_TIMEOUT = String(HUNG_MS);
process.env.COLYSEUS_SEAT_RESERVATION_TIME = String(HUNG_MS / 1000);

/** Exceeds the size limit of keys. */
const LONG = "x".repeat(5_000);

const projects = [];
after(() => {
  stopAll();
  for (const project of projects) fs.rmSync(project, { recursive: true });
});

/** Makes a project with headcount and these aliased packages under their real names, where headcount reads the version. */
function makeProject(aliases, parent = root) {
  const project = fs.mkdtempSync(path.join(parent, "colyseus-legacy-"));
  projects.push(project);
  const copy = (from, to) =>
    fs.cpSync(path.join(root, from), path.join(project, to), {
      recursive: true,
      filter: (file) => !/\.(map|ts)$/.test(file),
    });
  for (const [name, version] of Object.entries(aliases))
    copy(`node_modules/colyseus-${name}-${version}`, `node_modules/@colyseus/${name}`);
  for (const name of ["dist", "package.json"]) copy(name, `node_modules/headcount/${name}`);
  fs.symlinkSync(path.join(root, "native"), path.join(project, "node_modules/headcount/native"), "junction");
  for (const name of ["harness/child.mjs", "colyseus/legacy-server.mjs"]) copy(`test/${name}`, name);
  fs.writeFileSync(path.join(project, "package.json"), "{}");
  return project;
}

/** Runs code that has a `presence` in a project, and returns its standard error. */
async function stderrOf(project, code, options = { listen: "127.0.0.1:0" }) {
  const script = `
    const { HeadcountDriver, HeadcountPresence } = require("headcount/colyseus");
    const presence = new HeadcountPresence(${JSON.stringify(options)});
    presence.node.then(async () => { ${code} });`;
  return (await promisify(execFile)(process.execPath, ["-e", script], { cwd: project, timeout: HUNG_MS })).stderr;
}

for (const [version, schema] of [
  ["0.15", 2],
  ["0.16", 3],
]) {
  const { Client } = await import(`colyseus-sdk-${version}`);

  describe(`Colyseus ${version}`, TIMEOUT, () => {
    const servers = [];
    let project, script, a, b;
    const client = ({ port }) => new Client(`ws://127.0.0.1:${port}`);
    const listing = async (server, { roomId }) => (await server.ask("rooms", { roomId }))[0];
    /** Waits until both processes list a room with this many clients. */
    const listed = async (room, clients) => {
      for (const server of servers) await until(async () => (await listing(server, room))?.clients === clients);
    };

    before(async () => {
      project = makeProject({ core: version, schema, "ws-transport": version });
      script = pathToFileURL(path.join(project, "colyseus/legacy-server.mjs"));
      for (const port of await freePorts(2))
        servers.push(await start(script, { ...NODE_OPTIONS, port, seeds: servers.map(({ address }) => address) }));
      [a, b] = servers;
      await until(() => a.ask("presence", "channels", `p:${b.processId}`), [`p:${b.processId}`]);
    });

    test("players on both processes find rooms by filter, by order and by id", async () => {
      const small = await client(a).create("game", { map: "desert" });
      const large = await client(a).create("game", { map: "desert", processId: b.processId });
      assert.deepEqual((await listing(b, large)).metadata, { port: b.port });
      await listed(large, 1);
      await client(a).joinById(large.roomId);
      await listed(large, 2);
      for (const server of servers)
        assert.equal((await client(server).joinOrCreate("game", { map: "desert" })).roomId, large.roomId);
      const other = await client(b).joinOrCreate("game", { map: "sea" });
      assert.ok(![small.roomId, large.roomId].includes(other.roomId));
      await other.leave();
      await until(async () => !(await listing(a, other)));
    });

    test("a player reconnects through the other process", async () => {
      const room = await client(a).create("game");
      await listed(room, 1);
      room.connection.close();
      await until(async () => (await listing(b, room)).metadata.away === room.sessionId);
      assert.equal((await client(b).reconnect(room.reconnectionToken)).sessionId, room.sessionId);
    });

    test("a request that exceeds the size limit of keys does not end the process", async () => {
      await assert.rejects(client(a).joinOrCreate(LONG), /not defined/);
      if (version === "0.15") return assert.match((await a.ask("warnings")).join(), /could not increment c:x/);
      await assert.rejects(a.ask("presence", "brpop", `l:own:${LONG}`, 1));
      assert.equal(await a.ask("presence", "brpop", `l:game:map:${LONG}`, 1), null);
      assert.equal(await a.ask("presence", "hincrbyex", "ch:game", LONG.repeat(20), 1, 600), 1);
      assert.equal(await a.ask("presence", "hincrby", "ch:game", LONG.repeat(20), -1), 0);
    });

    test("a message does not overtake a subscription that nobody awaits", async () => {
      assert.deepEqual(await a.ask("echo", "news"), [1, 2, 3]);
    });

    if (version === "0.15") {
      test("a burst of requests finds the last open room, so that they do not each create one", async () => {
        assert.deepEqual(await a.ask("burst", "last"), [true, true]);
      });
    }

    test("forwardWebSockets names the version that it needs", async () => {
      const code = `await require("headcount/colyseus").forwardWebSockets({}).catch(({ message }) => console.error(message)); await presence.shutdown();`;
      assert.match(await stderrOf(project, code), /needs Colyseus 0\.17 or later/);
    });

    test("exists has the meaning that it has in this version's own presences", async () => {
      await a.ask("presence", "set", "key", "value");
      assert.equal(await a.ask("presence", "exists", "key"), version === "0.16");
      assert.equal(await a.ask("presence", "exists", `p:${a.processId}`), version === "0.15");
    });

    test("only a running room changes its listing", async () => {
      assert.equal(await a.ask("reuseId", "fixed"), "second");
      const room = await client(b).create("game");
      await listed(room, 1);
      assert.equal(await a.ask("saveCopy", room.roomId), false);
      assert.equal((await listing(a, room)).locked, false);
      assert.match((await a.ask("warnings")).join(), /was not saved, because it is the result of a query/);
    });

    test("a lobby offers the other process's room, without its password, until that process is killed", async () => {
      const lobby = await client(a).create("lobby");
      const offers = new Map();
      lobby.onMessage("rooms", () => {});
      lobby.onMessage("+", ([roomId, room]) => offers.set(roomId, room));
      lobby.onMessage("-", (roomId) => offers.delete(roomId));
      const { roomId } = await client(b).create("game", { map: "moon", password: "secret" });
      await until(() => offers.get(roomId)?.clients === 1);
      assert.doesNotMatch(JSON.stringify(offers.get(roomId)), /secret/);

      b.child.kill("SIGKILL");
      await until(() => !offers.has(roomId));
      await waitForLeader(() => a.ask("presence", "incr", "count"));
      assert.notEqual((await client(a).joinOrCreate("game", { map: "moon" })).roomId, roomId);
      await until(async () => (await a.ask("presence", "scard", "colyseus:nodes")) === 1);
      a.child.kill("SIGKILL");
      await exited(a.child);
    });

    test("without a leader, players join existing rooms and create none", async (t) => {
      const voter = await startVoter(t);
      const [port] = await freePorts(1);
      const server = await start(script, { ...NODE_OPTIONS, ...ONE_VOTER, port, seeds: [voter.me().address] });
      t.after(() => server.child.kill("SIGKILL"));
      const count = () => server.ask("presence", "incr", "count");
      const join = async (map) => (await client(server).joinOrCreate("game", { map })).roomId;
      await waitForLeader(count);
      const desert = await join("desert");
      await voter.leave();
      await waitForLeader(count, false);
      assert.equal(await join("desert"), desert);
      for (const map of ["sea", "sea"]) await assert.rejects(join(map), /no room can be created now/);
      assert.equal((await server.ask("rooms", {})).length, 1);
      await startVoter(t, [server.address]);
      await waitForLeader(count);
      assert.notEqual(await join("sea"), desert);
    });

    test("the node leaves, although the process exits without waiting for it", async (t) => {
      const voter = await startVoter(t);
      const states = [];
      voter.on("member", ({ state }) => states.push(state));
      const options = { ...NODE_OPTIONS, ...ONE_VOTER, seeds: [voter.me().address] };
      // The second exit interrupts a leave that has begun.
      for (const exit of ["process.exit()", "setImmediate(process.exit)"]) {
        states.length = 0;
        // Development mode starts with this call.
        const code = `await presence.hget("processhistory", undefined); presence.shutdown(); ${exit};`;
        assert.doesNotMatch(await stderrOf(project, code, options), /Warning/);
        await until(() => states.at(-1), "gone");
        assert.ok(!states.includes("down"));
      }
    });

    test("conditions ignore the metadata, and match a missing field with undefined", async () => {
      const code = `
        const driver = new HeadcountDriver(presence);
        await driver.createInstance({ name: "game", roomId: "room", metadata: { map: "sea" } }).save();
        for (const map of ["sea", undefined]) console.error((await driver.find({ map })).length);
        await driver.shutdown();`;
      assert.equal(await stderrOf(project, code), "0\n1\n");
    });
  });
}

test("a version that is too old, or not the installed one, is refused, and a newer one warns", TIMEOUT, async () => {
  const project = makeProject({});
  const core = path.join(project, "node_modules/@colyseus/core");
  fs.mkdirSync(core, { recursive: true });
  fs.writeFileSync(path.join(core, "index.js"), "");
  const runWith = (version, code = "") => {
    fs.writeFileSync(path.join(core, "package.json"), JSON.stringify({ version }));
    return stderrOf(project, `${code}; await presence.shutdown();`);
  };
  await assert.rejects(runWith("0.15.10"), /supports @colyseus\/core 0.15.14 to 0.18, but 0.15.10 is installed/);
  assert.match(await runWith("0.19.0"), /but 0.19.0 is installed/);
  await assert.rejects(
    runWith("0.17.0", "new HeadcountDriver(presence).createInstance()"),
    /runs Colyseus 0.16 or older, but the installed @colyseus\/core is 0.17.0/,
  );
});

test("a bundled Colyseus 0.16 that is not installed is refused when it starts listening", TIMEOUT, async () => {
  const project = makeProject({}, os.tmpdir());
  await assert.rejects(
    stderrOf(project, `await presence.sadd("colyseus:nodes", "address"); await presence.shutdown();`),
    /@colyseus\/core is not installed/,
  );
});
