// A BullMQ queue under a rolling restart and a crash of the primary. QUEUE_JOBS sets the number of jobs.
import assert from "node:assert/strict";
import { test } from "node:test";

import { Queue, Worker } from "bullmq";
import Redis from "ioredis";

import { PASSWORD, startNodes, stopAll } from "../nodes.mjs";
import { until } from "../until.mjs";

const JOBS = Number(process.env.QUEUE_JOBS ?? 300);
/** The number of enqueues in flight, and of jobs that each worker runs at once. */
const CONCURRENCY = 8;
/** The signals that successive primaries get. The oldest node is the primary, so three restarts cover all nodes. */
const SIGNALS = ["SIGTERM", "SIGTERM", "SIGTERM", "SIGKILL"];
/** A job whose worker lost its connection is run again after these times, however often that happens. */
const STALLED_JOBS = { lockDuration: 2000, stalledInterval: 500, maxStalledCount: 1000 };
/**
 * BullMQ counts an error reply to a job's completion as a failed attempt. A crash of the primary causes such replies,
 * and so does a primary that a loaded machine stalls until another node is elected.
 */
const ATTEMPTS = 10;
const FAILOVER_ERROR = /^(ERR the outcome is unknown|TRYAGAIN )/;

test(`none of ${JOBS} jobs is lost in a rolling restart and a crash of the primary`, async (t) => {
  const nodes = await startNodes(3, { HEADCOUNT_RESP_MODE: "primary" });
  const addresses = nodes.map(({ host, port }) => ({ host, port }));
  // Clients also report closed connections, and job locks that expired meanwhile.
  let failoverErrors = 0;
  const record = ({ message }) => {
    if (FAILOVER_ERROR.test(message)) failoverErrors++;
  };

  // A worker that is closed while it reconnects can leave a connection behind, which would keep the process alive.
  let isOver = false;
  const clientOptions = { password: PASSWORD, maxRetriesPerRequest: null, retryStrategy: () => (isOver ? null : 100) };
  const sentinel = { name: "headcount", sentinels: addresses, sentinelPassword: PASSWORD };
  const producer = new Redis({ ...clientOptions, ...sentinel }).on("error", record);
  const queue = new Queue("jobs", { connection: producer }).on("error", record);

  const processed = new Set();
  const failures = [];
  let runs = 0;
  const run = async (job) => {
    processed.add(job.data.number);
    runs++;
  };
  // One worker stays with each node, so that most of their commands are forwarded.
  const workers = addresses.map((address) => {
    const options = { ...STALLED_JOBS, concurrency: CONCURRENCY, connection: { ...clientOptions, ...address } };
    return new Worker("jobs", run, options).on("error", record).on("failed", (_, error) => failures.push(error));
  });
  t.after(async () => {
    isOver = true;
    await Promise.all(workers.map((worker) => worker.close(true)));
    await queue.close();
    producer.disconnect();
    await stopAll(nodes);
  });

  // An enqueue is repeated only until it is acknowledged, so a job that is lost later stays lost.
  let next = 0;
  const enqueueUpTo = async (end) => {
    while (next < end) {
      const number = next++;
      await until(async () => {
        try {
          await queue.add("job", { number }, { jobId: `job-${number}`, attempts: ATTEMPTS });
          return true;
        } catch (error) {
          record(error);
          return error;
        }
      });
    }
  };

  for (const [round, signal] of SIGNALS.entries()) {
    await until(() => infoField(producer, "headcount_nodes_up"), "3");
    const primary = nodes.shift();
    try {
      await until(() => infoField(producer, "headcount_primary"), primary.name);
      const end = Math.ceil((JOBS * (round + 1)) / SIGNALS.length);
      const middle = Math.floor((next + end) / 2);
      const others = Array.from({ length: CONCURRENCY - 1 }, () => enqueueUpTo(end));
      // The signal follows an acknowledgement at once, while the other enqueues are in flight.
      const stopped = enqueueUpTo(middle).then(() => primary.stop(signal));
      const [exitCode] = await Promise.all([stopped, ...others]);
      assert.equal(exitCode, signal === "SIGTERM" ? 0 : null);
    } finally {
      await primary.stop("SIGKILL");
    }
    nodes.push(await primary.startAgain(nodes));
  }

  // Each wait is for progress, so the timeout does not depend on the number of jobs.
  for (let completed = 0; completed < JOBS; completed = await queue.getCompletedCount()) {
    await until(async () => (await queue.getCompletedCount()) > completed || queue.getJobCounts());
  }
  assert.equal(processed.size, JOBS);
  const counts = await queue.getJobCounts("completed", "failed", "active", "waiting");
  assert.deepEqual(counts, { completed: JOBS, failed: 0, active: 0, waiting: 0 });
  for (const { message } of failures) assert.match(message, FAILOVER_ERROR);
  t.diagnostic(`${runs - JOBS} repeated runs, ${failures.length} failed attempts, ${failoverErrors} failover errors`);
});

async function infoField(redis, name) {
  const info = await redis.info().catch(() => "");
  return new RegExp(`^${name}:(\\S+)`, "m").exec(info)?.[1];
}
