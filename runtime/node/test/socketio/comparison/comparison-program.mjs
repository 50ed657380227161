// Random programs for three Socket.IO servers. They avoid only the differences that the manual's migration table lists.
import { randomFor } from "../../harness/random.mjs";

export const SERVERS = ["a", "b", "c"];
export const NAMESPACES = ["/", "/chat"];

/** A number and its string form are the same room only in headcount, so no name occurs in both forms. */
const ROOMS = [
  "red",
  "blue",
  "a#b",
  "*",
  "__proto__",
  "größe 😀",
  "8",
  7,
  0,
  -1.5,
  "",
  "zero\0byte",
  "long".repeat(1500),
];
const EVENTS = ["news", "", "error", "__proto__", "😀", 42];

/** Arguments that survive JSON, which is all that the Redis adapter sends between servers. It corrupts integers from 2 ** 64. */
const JSON_VALUES = [
  ...[
    null,
    undefined,
    true,
    0,
    -0,
    1e-21,
    2 ** 53,
    NaN,
    -Infinity,
    "",
    "\0\n\u2028",
    "x".repeat(70_000),
    [],
    {},
    [[undefined], { gone: undefined }],
  ],
  ...[
    new Date(0),
    new Map([[1, 2]]),
    { toJSON: () => "converted" },
    { type: "Buffer", data: [1] },
    Object.create(null),
    { constructor: 1, length: 2 },
  ],
];

/** Programs refer to arguments by their index here, because they are sent to other processes as JSON. */
export const VALUES = [
  ...JSON_VALUES,
  Buffer.alloc(0),
  Buffer.from([0, 1, 255]),
  { deep: [{ bytes: Buffer.from("bytes") }, new Date(1)] },
  new Uint8Array([1, 2]).buffer,
];

/** Returns the steps of a program. A call is a namespace, a chain of modifiers, a method and its arguments. */
export function generateProgram(seed, { rounds, stepsPerFault, burst }) {
  const { below: random, pick } = randomFor(seed);
  const some = (bound, create) => Array.from({ length: random(bound + 1) }, create);
  const room = () => (random(4) === 0 ? `client ${pick(SERVERS)}${random(2)}` : pick(ROOMS));
  const rooms = () => (random(2) === 0 ? room() : some(3, room));
  const selection = () => some(2, () => [pick(["to", "to", "in", "except"]), rooms()]);
  const values = (all) => some(3, () => ({ value: random(all.length) }));
  const call = (modifiers, method, ...args) => ({ namespace: pick(NAMESPACES), modifiers, method, args });

  const send = (server) =>
    pick([
      () => call(selection(), "emit", pick(EVENTS), server, ...values(VALUES)),
      () => call([...selection(), ["compress", false]], "emit", pick(EVENTS), server, ...values(VALUES)),
      () => call([...selection(), ["local"]], "emit", pick(EVENTS), server),
      () => call([], "serverSideEmit", "note", server, ...values(JSON_VALUES)),
    ])();
  const move = (...modifiers) =>
    call([...selection(), ...modifiers], pick(["socketsJoin", "socketsJoin", "socketsLeave"]), rooms());
  // The Redis adapter changes a server's own sockets only after a round trip, so later calls would race with that.
  const sendOrMove = (server) => (random(3) === 0 ? move(["except", `on ${server}`]) : send(server));
  const request = (server) =>
    pick([
      () => call(selection(), "fetchSockets"),
      () => call([...selection(), ["local"]], "fetchSockets"),
      () => call([], "serverSideEmitWithAck", "echo", ...values(JSON_VALUES)),
      () => call([...selection(), ["timeout", 120_000]], "emitWithAck", "question", server, ...values(VALUES)),
    ])();

  const kinds = [
    (server) => ({ calls: [...some(30, () => sendOrMove(server)), move()] }),
    (server) => ({ calls: [...some(20, () => sendOrMove(server)), ...some(10, () => pick([send, request])(server))] }),
    (server) => ({ calls: [...some(5, () => send(server)), call(selection(), "disconnectSockets", random(2) === 0)] }),
  ];
  const faults = [
    (server) => ({ calls: [{ ...call([["except", room()]], "emit", "burst", server), times: burst }, send(server)] }),
    (server, other) => ({
      paused: other,
      calls: [...some(40, () => sendOrMove(server)), call([], "emit", "news", server)],
    }),
    (server) => ({ restart: "end", calls: some(10, () => send(server)) }),
    () => ({ restart: "kill", calls: [] }),
  ];
  const step = (create) => {
    const index = random(SERVERS.length);
    return { server: SERVERS[index], ...create(SERVERS[index], SERVERS[(index + 1 + random(2)) % SERVERS.length]) };
  };
  const steps = [];
  for (let round = 0; round < rounds; round++) {
    const remaining = [...faults];
    while (remaining.length > 0)
      steps.push(
        ...Array.from({ length: stepsPerFault }, () => step(pick(kinds))),
        step(remaining.splice(random(remaining.length), 1)[0]),
      );
  }
  return [...steps, step(kinds[1])];
}
