// The delivery promise: every fault of `table.mjs` against every interface, judged only by what clients saw.
//
// It runs alone, because an emitter moves to another server if its own stalls for a second.
import assert from "node:assert/strict";
import { test } from "node:test";
import { clearInterval, setInterval } from "node:timers";
import { setTimeout } from "node:timers/promises";

import { HUNG_MS } from "../harness/until.mjs";
import { Cell } from "./cell.mjs";
import { Cluster, missingFor } from "./cluster.mjs";
import { FAULTS, INTERFACES } from "./table.mjs";

const NOTE_INTERVAL_MS = 100;
/** Twice the tolerance within which room operations apply in their order of arrival. */
const LEAVE_DELAY_MS = 1_000;
/**
 * How long to watch for what must not come, such as a duplicate. A node can hold a gap back for a second, and the
 * Socket.IO adapter for three more.
 */
const QUIET_MS = 4_500;
/** A gap for an unreachable node takes 40 s. */
const VERDICT_MS = Number(process.env.HEADCOUNT_VERDICT_MS ?? HUNG_MS);

/** Polls until no cell is pending or the time has passed, and returns the names of those that still are. */
async function waitFor(cells, isPending, timeout) {
  const deadline = performance.now() + timeout;
  for (;;) {
    const pending = cells.filter(isPending);
    if (pending.length === 0 || performance.now() > deadline) return pending.map(({ name }) => name);
    await setTimeout(NOTE_INTERVAL_MS);
  }
}

function startTraffic(cells) {
  for (const cell of cells) cell.begin();
  const timer = setInterval(() => cells.forEach((cell) => cell.sendNext()), NOTE_INTERVAL_MS);
  return {
    isRunning: true,
    stop() {
      clearInterval(timer);
      this.isRunning = false;
    },
    async joinThenLeave() {
      await Promise.all(cells.map((cell) => cell.join()));
      await setTimeout(LEAVE_DELAY_MS);
      await Promise.all(cells.map((cell) => cell.leave()));
      await setTimeout(2 * NOTE_INTERVAL_MS);
    },
    /** Waits until the receiver's client of one interface has received a note that was sent after the join. */
    async catchUp(name) {
      const cell = cells.find((it) => it.name === name);
      assert.deepEqual(await waitFor([cell], () => !cell.hasCaughtUp(), VERDICT_MS), [], "its link has healed");
    },
  };
}

async function run(t, cluster, fault) {
  const cells = Object.entries(INTERFACES).map(([name, row]) => new Cell(cluster, name, row, fault));
  t.after(() => cells.forEach((cell) => cell.close()));
  await cluster.start(fault);
  await Promise.all(cells.map((cell) => cell.open()));
  // One at a time: if the greetings stalled the sender for a second, its emitter would move to the receiver's server.
  for (const cell of cells)
    assert.deepEqual(await waitFor([cell], () => !cell.greet(), HUNG_MS), [], "all work without a fault");
  await setTimeout(QUIET_MS);

  const traffic = startTraffic(cells);
  t.after(() => traffic.stop());
  await setTimeout(5 * NOTE_INTERVAL_MS);
  await fault.inject(cluster, traffic);
  if (traffic.isRunning) {
    await waitFor(cells, (cell) => !cell.hasCaughtUp(), VERDICT_MS);
    await setTimeout(5 * NOTE_INTERVAL_MS);
    traffic.stop();
  }
  await waitFor(cells, (cell) => cell.violations().length > 0 && (cell.probe(), true), VERDICT_MS);
  await setTimeout(QUIET_MS);

  const verdicts = cells.map((cell) => [cell.name, cell.violations()]);
  for (const [name, violations] of verdicts)
    await t.test(name, () => assert.ok(violations.length === 0, violations.join("; ")));
  return verdicts.every(([, violations]) => violations.length === 0);
}

for (const [name, fault] of Object.entries(FAULTS)) {
  const skip = !fault.isShort && !process.env.HEADCOUNT_ALL_FAULTS ? "needs HEADCOUNT_ALL_FAULTS=1" : missingFor(fault);
  test(name, { skip }, async (t) => {
    const cluster = new Cluster();
    let hasPassed = false;
    try {
      hasPassed = await run(t, cluster, fault);
    } finally {
      await cluster.stop();
      if (!hasPassed) t.diagnostic(cluster.log.join("\n"));
    }
  });
}
