// Starts three processes of an example, and restarts any that exits. Each gets three ports: for its page, its node and
// its game server. The game servers share one public port, behind a round-robin load balancer.
import { fork } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import net from "node:net";

/**
 * Returns loopback ports that are currently free. They are below the ephemeral range, so the system does not give one
 * to a connection or to a listener on port 0 before it is used.
 */
async function freePorts(count) {
  const ports = [];
  for (let port = randomInt(30_000, 32_000); ports.length < count; port++) {
    const server = net.createServer().listen(port, "127.0.0.1");
    await once(server, "listening").then(() => ports.push(port), () => {});
    await once(server.close(), "close");
  }
  return ports;
}

const ports = await freePorts(10);
const [pagePorts, nodePorts, gamePorts, [publicPort]] = [0, 3, 6, 9].map((first) => ports.slice(first, first + 3));
const nodes = nodePorts.map((port) => `127.0.0.1:${port}`);
const servers = [];
let isStopping = false;

async function start(index) {
  const options = { name: `server-${index + 1}`, listen: nodes[index], seeds: nodes, saveOnLeave: false };
  const server = fork(new URL(`${process.argv[2]}/server.mjs`, import.meta.url), [pagePorts[index], JSON.stringify(options), gamePorts[index], publicPort].map(String));
  servers[index] = server;
  await once(server, "message");
  console.log(`${options.name} runs as process ${server.pid}`);
  server.once("exit", () => isStopping || start(index));
}

/** Connects a client to the next game server that accepts the connection. */
let turn = 0;
function balance(client, attemptsLeft = gamePorts.length) {
  const server = net.connect({ host: "127.0.0.1", port: gamePorts[turn++ % gamePorts.length], noDelay: true }).unref();
  const retry = () => (attemptsLeft > 1 ? balance(client, attemptsLeft - 1) : client.destroy());
  server.once("error", retry).once("connect", () => {
    server.off("error", retry).on("error", () => client.destroy());
    client.on("close", () => server.end()).pipe(server).pipe(client);
  });
}
// The balancer's sockets must not keep this process running once the servers have exited.
net.createServer({ noDelay: true }, (client) => balance(client.unref().on("error", () => {}))).listen(publicPort, "127.0.0.1").unref();

// Forward signals, so that the servers leave gracefully.
for (const signal of ["SIGINT", "SIGTERM"]) {
  process.on(signal, () => {
    isStopping = true;
    for (const server of servers) server.kill("SIGTERM");
  });
}
await Promise.all(nodes.map((_, index) => start(index)));
console.log(`open these pages, each served by a different process:\n${pagePorts.map((port) => `  http://127.0.0.1:${port}/`).join("\n")}`);
