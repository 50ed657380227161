// A process that answers Colyseus' requests, and notes them and an ordinary topic's messages.
import { subscribeIPC } from "@colyseus/core";
import { HeadcountPresence } from "headcount/colyseus";

import { serveCommands } from "../../harness/child.mjs";

const presence = new HeadcountPresence(JSON.parse(process.argv[2]));
const received = { requests: [], messages: [] };
for (const topic of ["$room", "own channel", "p:process"])
  await subscribeIPC(presence, topic, (_, [value]) => (received.requests.push(value), value));
await presence.subscribe("$shop", ([, id]) => received.messages.push(id));
serveCommands({ received: () => received }, {});
