// Ports on loopback.
import { randomInt } from "node:crypto";
import { once } from "node:events";
import net from "node:net";

/**
 * Returns loopback ports that are currently free. They are below the ephemeral range, so the system does not give one
 * to a connection or to a listener on port 0 before it is used.
 */
export async function freePorts(count) {
  const ports = [];
  for (let port = randomInt(10_000, 19_000); ports.length < count; port++) {
    const server = net.createServer().listen(port, "127.0.0.1");
    await once(server, "listening").then(() => ports.push(port), () => {});
    await once(server.close(), "close");
  }
  return ports;
}
