// Runs the same random program on `RedisPresence` and on `HeadcountPresence`, and compares all results and messages.
//
// Between two steps, the processes wait for replication. The manual's migration table lists what that hides, and what
// `comparison-process.mjs` normalizes. HEADCOUNT_SEED runs one seed.
import assert from "node:assert/strict";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { inspect } from "node:util";

import { randomFor } from "../../harness/random.mjs";
import { NODE_OPTIONS } from "../../harness/nodes.mjs";
import { TIMEOUT, exited, pause, start, stopAll, until } from "../../harness/processes.mjs";
import { skip, startRedis } from "../../harness/redis.mjs";
import { KEYS, programFor } from "./comparison-program.mjs";

const IS_LONG = Boolean(process.env.HEADCOUNT_LONG);
const SEEDS = process.env.HEADCOUNT_SEED ? [Number(process.env.HEADCOUNT_SEED)] : [...Array(IS_LONG ? 4 : 1).keys()];
const BURST = IS_LONG ? 20_000 : 4_000;
/** The long pause exceeds the default detection time, so the links break and the leader may change. */
const [PAUSE_MS, OPTIONS] = IS_LONG ? [8_000, { ...NODE_OPTIONS, detectionTime: undefined }] : [200, NODE_OPTIONS];

/** Each process exists twice, once with each presence. */
class Comparison {
  pairs = [];

  constructor(seed, redisPort, options) {
    this.random = randomFor(seed);
    this.program = programFor(this.random);
    this.redisPort = redisPort;
    this.options = options;
  }

  async add() {
    const seeds = this.pairs.map(([, ours]) => ours.address);
    const pair = await Promise.all(
      [{ redisPort: this.redisPort }, { ...this.options, seeds }].map((options) =>
        start("colyseus/presence/comparison-process.mjs", options),
      ),
    );
    this.pairs.push(pair);
    await this.waitForMembers();
    await this.compare(pair, "run", this.program.subscriptions());
  }

  async waitForMembers() {
    for (const [, ours] of this.pairs) await until(() => ours.ask("upNodes"), this.pairs.length);
  }

  /** Removes a random pair from the running ones. */
  take() {
    return this.pairs.splice(this.random.below(this.pairs.length), 1)[0];
  }

  /** Runs a command on both processes. A failure shows the first call that differs, and the earlier ones on its key. */
  async compare(pair, command, calls) {
    const [expected, actual] = await Promise.all(pair.map(({ ask }) => ask(command, calls)));
    const index = expected.findIndex((result, at) => JSON.stringify(result) !== JSON.stringify(actual[at]));
    if (index < 0) return;
    const related = calls
      .slice(0, index + 1)
      .map((call, at) => [call, expected[at]])
      .filter(([call]) => String(call[1]) === String(calls[index][1]));
    assert.fail(
      `got ${inspect(actual[index])} from the last of these calls, shown with Redis' results:\n${related
        .slice(-12)
        .map((each) => JSON.stringify(each))
        .join("\n")}`,
    );
  }

  async settle() {
    for (const pair of this.pairs) await Promise.all(pair.map(({ ask }) => ask("settle")));
    for (const pair of this.pairs) {
      const [redis, ours] = pair;
      await until(() => ours.ask("received"), await redis.ask("received"));
      await this.compare(pair, "run", this.program.readAll());
      await this.compare(pair, "hasExpiry", KEYS);
    }
  }

  steps = {
    calls: () => this.compare(this.random.pick(this.pairs), "run", this.program.calls(150)),
    burst: () => this.compare(this.random.pick(this.pairs), "run", this.program.burst(BURST)),

    subscriptions: async () => {
      await this.compare(this.random.pick(this.pairs), "run", this.program.subscriptions());
      const channels = this.program.channels();
      for (const [redis, ours] of this.pairs)
        await until(() => ours.ask("run", channels), await redis.ask("run", channels));
    },

    /** All processes take numbers and elements at once. Each must go to one of them. */
    race: async () => {
      const elements = [...Array(50).keys()];
      await this.compare(this.pairs[0], "run", [
        ["del", ["n1", "l1"]],
        ["rpush", "l1", ...elements],
      ]);
      await this.settle();
      const calls = elements.flatMap(() => [
        ["incr", "n1"],
        ["rpop", "l1"],
      ]);
      const resultsOf = async (side) =>
        (await Promise.all(this.pairs.map((pair) => pair[side].ask("run", calls))))
          .flat()
          .map((result) => JSON.stringify(result))
          .sort();
      assert.deepEqual(await resultsOf(1), await resultsOf(0));
    },

    /** With one process, it is paused in the middle of its own calls. */
    pause: async () => {
      const paused = this.take();
      const caller = this.pairs[0] ?? paused;
      const calls = [...this.program.unawaited(100), ...this.program.burst(BURST / 10)];
      const begin = () => Promise.all(caller.map(({ ask }) => ask("begin", calls)));
      if (caller === paused) await begin();
      for (const { child } of paused) await pause(child);
      if (caller !== paused) await begin();
      await setTimeout(PAUSE_MS / 2);
      // By now, a long pause has broken the links.
      if (caller !== paused)
        await this.compare(
          caller,
          "run",
          [...Array(50).keys()].map((index) => ["publish", "chat", index]),
        );
      await setTimeout(PAUSE_MS / 2);
      for (const { child } of paused) child.kill("SIGCONT");
      this.pairs.push(paused);
      await this.compare(caller, "finish", calls);
      await this.waitForMembers();
    },

    restart: async () => {
      const pair = this.take();
      await this.compare(pair, "end", this.program.unawaited(100));
      for (const { child } of pair) assert.deepEqual(await exited(child), [0, null]);
      await this.add();
    },

    crash: async () => {
      for (const { child } of this.take()) {
        child.kill("SIGKILL");
        await exited(child);
      }
      await this.waitForMembers();
      await this.steps.calls();
      await this.add();
    },
  };
}

for (const processes of [1, 3]) {
  for (const seed of SEEDS) {
    test(`${processes} process(es), seed ${seed}`, { ...TIMEOUT, skip }, async (t) => {
      const redis = await startRedis();
      // A lone process keeps its data across a restart in a file.
      const dataDir = processes === 1 ? fs.mkdtempSync(path.join(os.tmpdir(), "headcount-")) : undefined;
      t.after(() => {
        stopAll();
        redis.end();
        if (dataDir) fs.rmSync(dataDir, { recursive: true, maxRetries: 5 });
      });
      const comparison = new Comparison(seed * 2 + (processes === 1 ? 0 : 1), redis.port, {
        ...OPTIONS,
        ...(dataDir && { name: "alone", dataDir }),
      });
      while (comparison.pairs.length < processes) await comparison.add();
      await comparison.settle();

      const counts = {
        calls: IS_LONG ? 40 : 8,
        burst: 3,
        subscriptions: 3,
        race: 1,
        pause: 1,
        restart: 1,
        crash: processes === 1 ? 0 : 1,
      };
      const steps = Object.entries(counts).flatMap(([step, count]) => Array(count).fill(step));
      while (steps.length > 0) {
        const [step] = steps.splice(comparison.random.below(steps.length), 1);
        try {
          await comparison.steps[step]();
          await comparison.settle();
        } catch (cause) {
          throw new Error(`the step "${step}" failed, with ${steps.length} steps left`, { cause });
        }
      }
    });
  }
}
