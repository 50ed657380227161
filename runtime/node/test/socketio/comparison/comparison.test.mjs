// Runs the same random program on headcount and on the Redis adapter, and compares everything that clients and servers
// observe. `HEADCOUNT_SEED` selects one program.
import assert from "node:assert/strict";
import { afterEach, test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { inspect } from "node:util";

import { NODE_OPTIONS } from "../../harness/nodes.mjs";
import { TIMEOUT, exited, pause, start, stopAll, until } from "../../harness/processes.mjs";
import { skip, startRedis } from "../../harness/redis.mjs";
import { client, closeAll, range } from "../harness/cluster.mjs";
import { NAMESPACES, SERVERS, generateProgram } from "./comparison-program.mjs";

const { HEADCOUNT_LONG, HEADCOUNT_SEED } = process.env;
const SEEDS = HEADCOUNT_SEED ? [Number(HEADCOUNT_SEED)] : range(HEADCOUNT_LONG ? 6 : 1).map((index) => index + 1);

/** The long pause outlasts the detection time. */
const SIZE = HEADCOUNT_LONG
  ? { rounds: 2, stepsPerFault: 10, burst: 20_000, pauseMs: 14_000 }
  : { rounds: 1, stepsPerFault: 5, burst: 1_000, pauseMs: 300 };

afterEach(() => {
  closeAll();
  stopAll();
});

/** Three servers, each with two clients in each namespace. */
class Deployment {
  #options;
  #servers = new Map();
  #clients = new Map();
  #barriers = 0;

  constructor(options) {
    this.#options = options;
  }

  async start() {
    await this.#startServer(SERVERS[0]);
    await Promise.all(SERVERS.slice(1).map((name) => this.#startServer(name)));
    await this.#waitForServers();
  }

  /** Executes a step, and returns what it has caused. */
  async run({ server: name, calls, paused, restart }) {
    await this.#connectClients();
    const server = this.#servers.get(name);
    if (paused) await pause(this.#servers.get(paused).child);
    const results = [await server.ask("execute", calls)];
    if (paused) {
      await setTimeout(SIZE.pauseMs);
      results.push(await server.ask("execute", calls));
      this.#servers.get(paused).child.kill("SIGCONT");
    }
    if (restart) await this.#restart(name, restart);
    await this.#waitForServers();
    await this.#passBarrier(name);
    const notes = await Promise.all(SERVERS.map((each) => this.#servers.get(each).ask("notes")));
    const clients = [...this.#clients].map(([key, socket]) => [key, [socket.connected, ...this.#takeEvents(socket)]]);
    return { results, notes, clients: Object.fromEntries(clients) };
  }

  async #startServer(name) {
    const seeds = [...this.#servers.values()].map(({ address }) => address);
    this.#servers.set(
      name,
      await start("socketio/comparison/comparison-server.mjs", {
        name,
        node: { ...NODE_OPTIONS, seeds },
        ...this.#options,
      }),
    );
  }

  async #restart(name, how) {
    const { child, ask } = this.#servers.get(name);
    this.#servers.delete(name);
    if (how === "end") await ask("end");
    // Even after `end`, the timers of acknowledgements keep the process running.
    child.kill("SIGKILL");
    await exited(child);
    for (const socket of this.#clients.values())
      if (socket.server.child === child) await until(() => !socket.connected);
    await this.#waitForServers();
    await this.#startServer(name);
  }

  async #waitForServers() {
    for (const server of this.#servers.values())
      await until(
        () => server.ask("servers"),
        NAMESPACES.map(() => this.#servers.size),
      );
  }

  /** Connects clients one at a time, because their order is that of a server's `disconnect` events. */
  async #connectClients() {
    for (const label of SERVERS.flatMap((name) => [`${name}0`, `${name}1`])) {
      for (const namespace of NAMESPACES) {
        const key = `${label} in ${namespace}`;
        if (this.#clients.get(key)?.connected) continue;
        const socket = await client(this.#servers.get(label[0]), namespace, { auth: { label } });
        socket.on("question", (...args) => args.pop()([label, ...args]));
        this.#clients.set(key, socket);
      }
    }
  }

  async #passBarrier(name) {
    const barrier = this.#barriers++;
    await this.#servers.get(name).ask("barrier", barrier);
    const hasPassed = ({ connected, received }) =>
      !connected || received.some(([event, number]) => event === "barrier" && number === barrier);
    await until(() => [...this.#clients.values()].every(hasPassed));
  }

  #takeEvents(socket) {
    const events = socket.received.splice(0).filter(([event]) => event !== "barrier");
    // The last argument is the callback of a question, or else the offset for recovery.
    const strip = (event) =>
      event[0] === "question" || this.#options.io?.connectionStateRecovery ? event.slice(0, -1) : event;
    return events.map((event) => inspect(strip(event), { depth: null, maxStringLength: 100, breakLength: Infinity }));
  }
}

for (const seed of SEEDS) {
  const io = seed % 2 === 0 ? { connectionStateRecovery: {} } : {};
  test(
    `program ${seed} has the same effects as with the Redis adapter${io.connectionStateRecovery ? ", with recovery" : ""}`,
    { ...TIMEOUT, timeout: SIZE.rounds * TIMEOUT.timeout, skip },
    async (context) => {
      const redis = await startRedis();
      context.after(redis.end);
      const deployments = [new Deployment({ io }), new Deployment({ redis: redis.port })];
      await Promise.all(deployments.map((deployment) => deployment.start()));
      let events = 0;
      for (const [index, step] of generateProgram(seed, SIZE).entries()) {
        const [actual, expected] = await Promise.all(deployments.map((deployment) => deployment.run(step)));
        assert.deepEqual({ index, ...actual }, { index, ...expected });
        events += Object.values(expected.clients).flat().length;
      }
      assert.ok(events > SIZE.burst);
    },
  );
}
