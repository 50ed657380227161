// Starts three processes of an example. Each gets three ports: for its page, its node and its game server.
import { fork } from "node:child_process";
import { once } from "node:events";
import net from "node:net";

async function freePorts(count) {
  const servers = Array.from({ length: count }, () => net.createServer().listen(0, "127.0.0.1"));
  await Promise.all(servers.map((server) => once(server, "listening")));
  const ports = servers.map((server) => server.address().port);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return ports;
}

const ports = await freePorts(9);
const nodes = ports.slice(3, 6).map((port) => `127.0.0.1:${port}`);
const servers = nodes.map((listen, index) => {
  const options = { name: `server-${index + 1}`, listen, seeds: nodes };
  return fork(new URL(`${process.argv[2]}/server.mjs`, import.meta.url), [String(ports[index]), JSON.stringify(options), String(ports[index + 6])]);
});
// Forward signals, so that the servers leave gracefully.
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => servers.forEach((server) => server.kill("SIGTERM")));
await Promise.all(servers.map((server) => once(server, "message")));
console.log(`open these pages, each served by a different process:\n${ports.slice(0, 3).map((port) => `  http://127.0.0.1:${port}/`).join("\n")}`);
