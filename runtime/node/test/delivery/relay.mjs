// A relay on loopback in front of a node, which can break the node's links to chosen peers. Gossip always passes.
import dgram from "node:dgram";
import net from "node:net";

const HOST = "127.0.0.1";
const ignore = () => {};

export class Relay {
  #server;
  #datagrams = dgram.createSocket("udp4");
  /** A socket for each peer's port, so that replies to its datagrams find their way back. */
  #routes = new Map();
  #connections = new Set();
  #cutOff = [];

  constructor(port, nodePort) {
    this.#server = net.createServer({ noDelay: true }, (peer) => this.#accept(peer, nodePort)).listen(port, HOST);
    this.#datagrams.on("message", (datagram, from) => this.#route(from.port).send(datagram, nodePort, HOST));
    this.#datagrams.on("error", ignore).bind(port, HOST);
  }

  /** Silently discards what passes between the node and the peers whose names begin with one of these. */
  discard(names) {
    this.#cutOff = names;
  }

  /** Closes the connections that have been discarding. */
  reset() {
    for (const connection of this.#connections) if (this.#isCutOff(connection)) connection.close();
  }

  heal() {
    this.reset();
    this.#cutOff = [];
  }

  /** Afterwards the port refuses connections, as that of a crashed process does. */
  close() {
    if (!this.#server.listening) return;
    for (const it of [this.#server, this.#datagrams, ...this.#routes.values(), ...this.#connections]) it.close();
  }

  /** A dialer's first message contains its name. */
  #isCutOff({ hello }) {
    return this.#cutOff.some((name) => hello?.includes(name));
  }

  #accept(peer, nodePort) {
    const node = net.connect({ host: HOST, port: nodePort, noDelay: true });
    const connection = { close: () => [peer, node].forEach((socket) => socket.destroy()) };
    this.#connections.add(connection);
    peer.once("close", () => this.#connections.delete(connection));
    peer.once("data", (hello) => {
      connection.hello = hello;
      if (this.#isCutOff(connection)) connection.close();
    });
    for (const [from, to] of [
      [peer, node],
      [node, peer],
    ]) {
      from.on("data", (data) => this.#isCutOff(connection) || to.write(data));
      from.on("error", ignore).on("close", () => to.destroySoon());
    }
  }

  #route(port) {
    if (!this.#routes.has(port)) {
      const socket = dgram.createSocket("udp4").on("error", ignore);
      socket.on("message", (datagram) => this.#datagrams.send(datagram, port, HOST)).bind(0, HOST);
      this.#routes.set(port, socket);
    }
    return this.#routes.get(port);
  }
}
