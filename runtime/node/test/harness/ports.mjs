// Port allocation for tests that run concurrently, shared by all JavaScript test suites.
import { randomInt } from "node:crypto";
import dgram from "node:dgram";
import { once } from "node:events";
import net from "node:net";

/**
 * The blocks are below the ephemeral range, from which the system serves connections and listeners on port 0.
 * `cluster/tests/harness/ports.rs` claims the same blocks, and its constants must match these.
 */
const BLOCKS = { firstPort: 10_000, size: 32, count: 312 };

/**
 * Returns consecutive ports that are free for TCP and UDP. The port before them stays bound until this process exits,
 * which reserves them against other calls and other test processes.
 */
export async function freePorts(count) {
  if (count >= BLOCKS.size) throw new RangeError(`at most ${BLOCKS.size - 1} ports can be reserved at once`);
  for (let attempt = 0; attempt < BLOCKS.count; attempt++) {
    const guard = BLOCKS.firstPort + randomInt(BLOCKS.count) * BLOCKS.size;
    const ports = Array.from({ length: count }, (_, index) => guard + 1 + index);
    if (!(await binds(net.createServer().listen(guard, "127.0.0.1").unref()))) continue;
    const probes = ports.flatMap((port) => [
      net.createServer().listen(port, "127.0.0.1"),
      dgram.createSocket("udp4").bind(port, "127.0.0.1"),
    ]);
    const bound = await Promise.all(probes.map(binds));
    await Promise.all(probes.map((probe) => once(probe.close(), "close")));
    if (bound.every(Boolean)) return ports;
  }
  throw new Error("found no free ports");
}

/** Returns a range of free ports, as `listen` and `seeds` accept it. */
export async function freePortRange(count) {
  const ports = await freePorts(count);
  return `127.0.0.1:${ports[0]}-${ports.at(-1)}`;
}

/** Matches the port ranges in the manual's examples. */
export const PORT_RANGE = /127\.0\.0\.1:\d+-\d+/g;

const binds = (socket) =>
  once(socket, "listening").then(
    () => true,
    () => false,
  );

export function isListening(port) {
  return new Promise((resolve) => {
    const socket = net.connect(port, "127.0.0.1");
    socket.on("connect", () => resolve(true)).on("error", () => resolve(false));
    socket.end();
  });
}
