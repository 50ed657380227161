// Follows the Colyseus tutorial: saves its files, runs its commands, and replays its transcripts. Only the ports differ.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import net from "node:net";
import path from "node:path";
import { describe, test } from "node:test";
import { fileURLToPath } from "node:url";

import { freePorts } from "../harness/ports.mjs";
import { HUNG_MS, TIMEOUT, exited, until } from "../harness/processes.mjs";

const root = fileURLToPath(new URL("../..", import.meta.url));
const page = fs.readFileSync(path.join(root, "docs/tutorial/colyseus.md"), "utf8");

/** The ports of the servers and balancers, and the ends of the nodes' port ranges. */
const PORTS = /\b(2567|2568|3000|400[0-2]|9[01]0[09])\b/g;

/** These commands read a replica, so they are repeated until it has caught up. */
const READS = ["/who", "/top"];

/** Makes two servers wait for each other. A person types slowly enough not to need this. */
const CONNECTED = {
  CLUSTER_SIZE: "2",
  // Colyseus takes a process for dead if it does not reply for two seconds, which a loaded machine may exceed.
  COLYSEUS_PRESENCE_SHORT_TIMEOUT: "60000",
};

/** Stack traces, and the warnings that the game's code can cause. An overloaded machine may cause others. */
const NOISE = /CLOSED|onAuth|loses these|of the room \S+ threw|onMessage\(\) not registered/;

const LONG = { ...TIMEOUT, skip: !process.env.HEADCOUNT_LONG && "needs HEADCOUNT_LONG=1" };

/** Someone who works through the tutorial in a directory of their own. */
class Reader {
  /** It is inside the package, so that its imports resolve without an installation. */
  project = fs.mkdtempSync(path.join(root, "tutorial-"));
  /** The text of the steps that have not begun. */
  #steps;
  /** The current step's remaining commands and transcripts. */
  #blocks = [];
  #terminals = [];

  /** Returns a reader who has saved the files of all steps up to this one. */
  static async at(step, t) {
    const printed = [...new Set(page.match(PORTS))].sort();
    const free = await freePorts(printed.length);
    const reader = new Reader(page.replace(PORTS, (port) => free[printed.indexOf(port)]));
    t.after(() => reader.#close(t.passed));
    for (let count = 0; count < step; count++) reader.nextStep();
    return reader;
  }

  constructor(text) {
    this.#steps = text.split(/^## \d\. /m).slice(1);
  }

  nextStep() {
    this.#blocks = [];
    for (const [, language, text] of this.#steps.shift().matchAll(/^```(\w+)\n(.*?)^```/gms)) {
      if (language === "js") this.#save(text);
      else this.#blocks.push({ language, text });
    }
  }

  #save(code) {
    const [, name, isAddition] = /^\/\/ ([\w.]+)(: add this at the end)?\n/.exec(code);
    fs.writeFileSync(path.join(this.project, name), code, { flag: isAddition ? "a" : "w" });
  }

  take(language) {
    const block = this.#blocks.shift();
    assert.equal(block?.language, language);
    return block.text;
  }

  assertFinished() {
    assert.deepEqual(this.#blocks, []);
    for (const { command, output } of this.#terminals) assert.doesNotMatch(output, NOISE, command);
  }

  /** Starts each command of the next block in a terminal: first the servers, and once those are ready, the players. */
  async startAll(env) {
    const commands = this.take("sh").trim().split("\n");
    const terminals = [];
    for (const arePlayers of [false, true]) {
      const group = commands.filter((command) => command.includes("player.mjs") === arePlayers);
      terminals.push(...group.map((command) => this.start(command, env)));
      await Promise.all(terminals.map((terminal) => terminal.ready()));
    }
    return terminals;
  }

  start(command, env) {
    this.#terminals.push(new Terminal(command, this.project, env));
    return this.#terminals.at(-1);
  }

  /** Returns the latest terminal of a player's name or a server's port. */
  terminal(name) {
    return this.#terminals.findLast((terminal) => terminal.name === name);
  }

  /** Types the input of the next transcript, and waits for each line of its output. */
  async replay() {
    for (const [, name, input, output] of this.take("text").matchAll(/^(\w+)> ?(.*)\n((?:(?!\w+>).+\n)*)/gm)) {
      const terminal = this.terminal(name);
      if (input) terminal.type(input);
      for (const line of output.trim().split("\n"))
        await terminal.expect(line, READS.includes(input) ? input : undefined);
    }
  }

  async #close(hasPassed) {
    // A running node would write its data file again while the directory is being removed.
    await Promise.all(this.#terminals.map((terminal) => terminal.close()));
    if (!hasPassed) for (const { command, output } of this.#terminals) console.log(`$ ${command}\n${output}`);
    fs.rmSync(this.project, { recursive: true, maxRetries: 5 });
  }
}

class Terminal {
  output = "";
  /** The indexes of the lines that `expect` has matched. */
  #matched = new Set();

  constructor(command, cwd, env) {
    const [program, ...args] = command.split(" ");
    assert.equal(program, "node");
    this.command = command;
    this.name = /\.mjs (\w+)/.exec(command)?.[1];
    // Its own process group lets `close` stop the crash test's children too.
    this.child = spawn(process.execPath, args, {
      cwd,
      detached: true,
      env: { ...process.env, NODE_TEST_CONTEXT: undefined, ...env },
    });
    for (const stream of [this.child.stdout, this.child.stderr]) stream.on("data", (data) => (this.output += data));
  }

  ready() {
    return until(() => /is ready|logged in as/.test(this.output));
  }

  type(line) {
    this.child.stdin.write(`${line}\n`);
  }

  /** Waits for a line that no earlier call has matched, with any server number. Types `repeated` until then. */
  async expect(line, repeated) {
    const normalize = (text) => text.replace(/server \d+/, "server N");
    await until(() => {
      const index = this.output
        .split("\n")
        .findIndex((each, index) => !this.#matched.has(index) && normalize(each) === normalize(line));
      if (index < 0 && repeated) this.type(repeated);
      if (index >= 0) this.#matched.add(index);
      return index < 0 ? this.output : line;
    }, line);
  }

  async close() {
    if (this.child.exitCode === null && this.child.signalCode === null) process.kill(-this.child.pid, "SIGKILL");
    await exited(this.child);
  }
}

test("the tutorial installs the versions that are tested", () => {
  const { version, devDependencies } = JSON.parse(fs.readFileSync(path.join(root, "package.json"), "utf8"));
  assert.ok(page.includes(`/headcount-${version}.tgz`));
  for (const name of ["@colyseus/core", "@colyseus/ws-transport", "@colyseus/sdk"]) {
    assert.ok(page.includes(` ${name}@${devDependencies[name].replace(/\.\d+$/, "")} `), name);
  }
});

describe("the tutorial", { concurrency: 2 }, () => {
  // The longest test starts first.
  test("step 6: a duel survives a rolling restart, and its points a full shutdown", LONG, async (t) => {
    const reader = await Reader.at(6, t);
    const script = reader.take("sh").replace("npx headcount", `"$NODE" "$CLI"`);
    const env = { ...process.env, NODE: process.execPath, CLI: path.join(root, "bin/headcount.js") };
    execFileSync("sh", ["-ec", script], { cwd: reader.project, env, timeout: HUNG_MS });
    const servers = (await reader.startAll()).filter(({ command }) => command.includes("server.mjs"));
    const restart = async (...group) => {
      for (const { name } of group) {
        const { child } = reader.terminal(name);
        child.kill("SIGINT");
        assert.deepEqual(await exited(child), [0, null]);
      }
      await Promise.all(group.map(({ command }) => reader.start(command).ready()));
    };

    await reader.replay();
    for (const server of servers) await restart(server);
    await reader.replay();
    await restart(...servers);
    await reader.replay();
    reader.assertFinished();
  });

  test("steps 1 and 2: players on two servers chat, have one session each, and can be away", TIMEOUT, async (t) => {
    const reader = await Reader.at(1, t);
    await reader.startAll();
    await reader.replay();
    const ann = reader.terminal("ann");

    reader.nextStep();
    await reader.startAll(CONNECTED);
    await reader.replay();
    await reader.startAll();
    await ann.expect("* you have logged in elsewhere");
    assert.deepEqual(await exited(ann.child), [0, null]);
    reader.terminal("cat").child.kill("SIGINT");
    await reader.replay();
    reader.assertFinished();
  });

  test("step 3: a duel continues after its server is killed", LONG, async (t) => {
    const reader = await Reader.at(3, t);
    await reader.startAll(CONNECTED);
    await reader.replay();
    const host = () => [...reader.terminal("ann").output.matchAll(/bob 0 on server (\d+)\n/g)].at(-1)[1];
    const killed = host();
    reader.terminal(killed).child.kill("SIGKILL");
    await until(() => host() !== killed);
    await reader.replay();
    reader.assertFinished();
  });

  test("step 3: a player keeps reconnecting, and a slow end of the duel is quiet", LONG, async (t) => {
    const reader = await Reader.at(3, t);
    // The last hit's save then begins after the room has ended.
    fs.appendFileSync(
      path.join(reader.project, "duel.mjs"),
      `
      const { save } = Duel.prototype;
      let disposed;
      Duel.prototype.save = async function () {
        if (!this.state.winner || disposed) return save.call(this);
        await new Promise((resolve) => (disposed = resolve));
        await save.call(this).finally(() => setImmediate(console.error, "late save"));
      };
      Duel.prototype.onDispose = () => disposed();`,
    );
    const [server, , balancer, ...players] = reader.take("sh").trim().split("\n");
    const [host, entry] = [server, balancer].map((command) => reader.start(command));
    await Promise.all([host.ready(), entry.ready()]);
    const ann = reader.start(players[0]);
    await ann.ready();
    ann.type("/duel");
    await ann.expect("* ann 0 on server 0");

    await entry.close();
    let attempts = 0;
    const refuser = net
      .createServer((socket) =>
        socket
          .on("error", () => {})
          .once("data", (request) => {
            if (request.includes("reconnectionToken")) attempts++;
            socket.end("HTTP/1.1 503 Service Unavailable\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
          }),
      )
      .listen(Number(entry.name), "127.0.0.1")
      .unref();
    await until(() => attempts >= 2);
    await once(refuser.close(), "close");
    reader.start(balancer);

    for (let hit = 0; hit < 3; hit++) ann.type("/hit");
    await host.expect("late save");
    assert.doesNotMatch(host.output, NOISE);
  });

  test("step 4: the winner of a ranked duel is on the leaderboard", TIMEOUT, async (t) => {
    const reader = await Reader.at(4, t);
    await reader.startAll(CONNECTED);
    await reader.replay();
    reader.assertFinished();
  });

  test("step 5: the crash test passes", LONG, async (t) => {
    const reader = await Reader.at(5, t);
    const runner = reader.start(reader.take("sh").trim());
    assert.deepEqual(await exited(runner.child), [0, null]);
    await until(() => /pass 1\n/.test(runner.output));
    reader.assertFinished();
  });
});
