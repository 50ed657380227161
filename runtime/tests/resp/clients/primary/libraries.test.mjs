// Libraries that need primary mode, each with clients at three nodes.
import assert from "node:assert/strict";
import { after, before, test } from "node:test";

import { FlowProducer, QueueEvents, Worker } from "bullmq";
import Redis from "ioredis";
import { RateLimiterRedis, RateLimiterRes } from "rate-limiter-flexible";
import Redlock from "redlock";

import { PASSWORD, startNodes, stopAll } from "../nodes.mjs";
import { HUNG_MS } from "../until.mjs";

let nodes = [];
let clients = [];
const connectionTo = ({ host, port }) => ({ host, port, password: PASSWORD });

before(async () => {
  nodes = await startNodes(3, { HEADCOUNT_RESP_MODE: "primary" });
  clients = nodes.map((node) => new Redis(connectionTo(node)));
});

after(async () => {
  for (const client of clients) client.disconnect();
  await stopAll(nodes);
});

test("a Redlock lock protects a read and a write from clients at other nodes", async () => {
  const turns = 20;
  const deposit = async (client) => {
    const redlock = new Redlock([client], { retryCount: -1, retryDelay: 5, retryJitter: 5 });
    for (let turn = 0; turn < turns; turn++) {
      const lock = await redlock.lock("lock:balance", HUNG_MS);
      const balance = Number(await client.get("balance"));
      await lock.extend(HUNG_MS);
      await client.set("balance", balance + 1);
      await lock.unlock();
    }
  };
  await Promise.all(clients.map(deposit));

  assert.equal(await clients[0].get("balance"), String(turns * clients.length));
  assert.equal(await clients[1].exists("lock:balance"), 0);
});

test("rate-limiter-flexible grants each point once to concurrent requests at all nodes", async () => {
  const points = 25;
  const requests = clients.flatMap((storeClient) => {
    const limiter = new RateLimiterRedis({ storeClient, points, duration: 3600 });
    return Array.from({ length: points }, () => limiter.consume("player"));
  });
  const outcomes = await Promise.allSettled(requests);

  const granted = outcomes.filter(({ status }) => status === "fulfilled").map(({ value }) => value.remainingPoints);
  assert.deepEqual(granted.sort((a, b) => a - b), [...Array(points).keys()]);
  for (const { reason } of outcomes.filter(({ status }) => status === "rejected")) {
    assert.ok(reason instanceof RateLimiterRes, reason);
  }
});

test("a BullMQ flow with a delayed and a retried child reports its result at another node", async () => {
  const [first, second, third] = nodes.map((node) => ({ connection: connectionTo(node) }));
  const score = async (job) => {
    if (job.name === "total") return Object.values(await job.getChildrenValues()).reduce((a, b) => a + b);
    if (job.name === "retried" && job.attemptsMade === 0) throw new Error("the first attempt fails");
    return job.data.points;
  };
  const worker = new Worker("scores", score, first);
  const flows = new FlowProducer(second);
  const events = new QueueEvents("scores", { ...third, lastEventId: "0" });
  try {
    const children = [
      { queueName: "scores", name: "plain", data: { points: 1 } },
      { queueName: "scores", name: "delayed", data: { points: 20 }, opts: { delay: 200 } },
      { queueName: "scores", name: "retried", data: { points: 300 }, opts: { attempts: 2 } },
    ];
    const { job } = await flows.add({ queueName: "scores", name: "total", children });
    assert.equal(await job.waitUntilFinished(events, HUNG_MS), 321);
  } finally {
    await Promise.all([worker.close(), flows.close(), events.close()]);
  }
});
