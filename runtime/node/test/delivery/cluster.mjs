// Three servers, each with a Node.js worker and a Rust worker, and the faults that can be injected into them.
//
// A worker runs one node. It reads requests `{ id, command, ... }` as lines of JSON, and prints `{ id, result }` or
// `{ id, error }` for each. It prints `{ channel, saw }` when a client receives a note or a gap.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { EventEmitter, once } from "node:events";
import fs from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";
import { fileURLToPath } from "node:url";

import { freePorts } from "../harness/ports.mjs";
import { pause } from "../harness/processes.mjs";
import { Relay } from "./relay.mjs";

const { env } = process;
const resolve = (relative) => fileURLToPath(new URL(relative, import.meta.url));

/** The package is staged below cargo's target directory. */
const RUST_WORKER = env.HEADCOUNT_WORKER ?? resolve("../../../../full/examples/delivery_worker");

/** How long a link loses data unnoticed before it breaks, so that messages are in flight. */
const DISCARDING_MS = 300;

/** Returns what is missing to start a cluster with these options, if anything. */
export function missingFor({ skewed }) {
  if (process.platform === "win32") return "needs Unix signals";
  if (!fs.existsSync(RUST_WORKER) && !env.HEADCOUNT_ALL_FAULTS)
    return "needs `cargo build --profile full --example delivery_worker`";
  if (skewed && !env.HEADCOUNT_LIBFAKETIME) return "needs HEADCOUNT_LIBFAKETIME";
}

class Worker extends EventEmitter {
  #pending = new Map();
  #nextId = 0;

  constructor([program, ...args], environment, relay, log) {
    super();
    this.relay = relay;
    this.child = spawn(program, args, { env: { ...env, ...environment } });
    this.child.stdin.on("error", () => {});
    createInterface(this.child.stderr).on("line", log);
    createInterface(this.child.stdout).on("line", (line) => {
      if (!line.startsWith("{")) return log(line);
      const { id, channel, saw, ...reply } = JSON.parse(line);
      if (channel) this.emit(channel, saw);
      else this.#pending.get(id)(reply);
    });
    this.exited = once(this.child, "close").then(() => (relay.close(), { error: "the worker has exited" }));
  }

  /** Resolves with `{ result }` or `{ error }`. */
  request(command, args) {
    const id = this.#nextId++;
    this.child.stdin.write(`${JSON.stringify({ id, command, ...args })}\n`);
    return Promise.race([new Promise((resolve) => this.#pending.set(id, resolve)), this.exited]);
  }

  async expect(command, args) {
    const { result, error } = await this.request(command, args);
    assert.equal(error, undefined);
    return result;
  }

  kill() {
    this.relay.close();
    this.child.kill("SIGKILL");
    return this.exited;
  }
}

export class Cluster {
  /** By server, and then by language. */
  workers = { sender: {}, receiver: {}, third: {} };
  log = [];

  /** The clock of the server `skewed` is ahead by `skewSeconds`. */
  async start({ skewed, skewSeconds }) {
    const ports = await freePorts(18);
    const address = (port) => `127.0.0.1:${port}`;
    const seeds = [];
    const startWorker = async (server, language) => {
      const skew = server === skewed ? skewSeconds : 0;
      const environment = skew
        ? { LD_PRELOAD: env.HEADCOUNT_LIBFAKETIME, FAKETIME: `+${skew}`, FAKETIME_DONT_FAKE_MONOTONIC: "1" }
        : {};
      const [port, relayPort, redisPort] = ports.splice(0, 3);
      const name = `${server}-${language}`;
      const options = { name, listen: address(port), advertise: address(relayPort), seeds };
      const argument = JSON.stringify({ ...options, redisPort });
      const program = language === "rust" ? [RUST_WORKER] : [process.execPath, resolve("worker.mjs")];
      const log = (line) => this.log.push(`${name}: ${line}`);
      const worker = new Worker([...program, argument], environment, new Relay(relayPort, port), log);
      this.workers[server][language] = worker;
      const earliest = Date.now() + skew * 1000;
      assert.ok((await worker.expect("clock")) >= earliest, "the clock is skewed");
      return options.advertise;
    };
    seeds.push(await startWorker("third", "rust"));
    await Promise.all([
      startWorker("third", "node"),
      ...["sender", "receiver"].flatMap((server) => [startWorker(server, "rust"), startWorker(server, "node")]),
    ]);
  }

  #each(server, action) {
    return Promise.all(Object.values(this.workers[server]).map(action));
  }

  pause = (server) => this.#each(server, ({ child }) => pause(child));
  resume = (server) => this.#each(server, ({ child }) => child.kill("SIGCONT"));
  block = (server, ms) => this.#each(server, (worker) => worker.expect("block", { ms }));
  crash = (server) => this.#each(server, (worker) => worker.kill());
  leave = (server) =>
    this.#each(server, async (worker) => {
      await worker.request("stop");
      assert.equal(worker.child.exitCode, 0);
    });

  /** Loses everything between the sender and these servers, without closing their links. */
  async discard(...servers) {
    await this.#each("sender", ({ relay }) => relay.discard(servers));
    for (const server of servers) await this.#each(server, ({ relay }) => relay.discard(["sender"]));
    await setTimeout(DISCARDING_MS);
  }

  /** Breaks the links between the sender and the receiver. */
  async breakLinks() {
    await this.discard("receiver");
    for (const server of ["sender", "receiver"]) await this.#each(server, ({ relay }) => relay.reset());
  }

  /** Heals only the links of the sender's Node.js worker. */
  async healNodeLinks() {
    this.workers.sender.node.relay.heal();
    await this.#each("receiver", ({ relay }) => relay.discard(["sender-rust"]));
  }

  async healLinks() {
    for (const server of ["sender", "receiver"]) await this.#each(server, ({ relay }) => relay.heal());
  }

  stop = () => Promise.all(Object.keys(this.workers).map(this.crash));
}
