// A line protocol for Colyseus' `RedisPresence`: `[method, ..arguments]` in, `{"answer": ..}` or `{"error": ".."}` out.
// Messages on subscribed topics are printed in between, as `{"heard": [topic, data]}`.
import { createInterface } from "node:readline";
import { RedisPresence } from "@colyseus/redis-presence";

const presence = new RedisPresence(Number(process.argv[2]));
const print = (message) => process.stdout.write(JSON.stringify(message) + "\n");

async function execute([method, ...args]) {
  if (method === "subscribe") {
    await presence.subscribe(args[0], (data) => print({ heard: [args[0], data] }));
    return null;
  }
  if (method === "unsubscribe") {
    await presence.unsubscribe(args[0]);
    return null;
  }
  return (await presence[method](...args)) ?? null;
}

for await (const line of createInterface({ input: process.stdin })) {
  try {
    print({ answer: await execute(JSON.parse(line)) });
  } catch (error) {
    print({ error: String(error) });
  }
}
presence.shutdown();
