// A TCP proxy that can hold its server's replies, or be down.
import { once } from "node:events";
import net from "node:net";

export async function startProxy(upstreamPort) {
  const links = new Set();
  let [isDown, isHolding] = [false, false];
  const server = net.createServer({ noDelay: true }, (client) => {
    if (isDown) return client.destroy();
    const upstream = net.connect({ port: upstreamPort, host: "127.0.0.1", noDelay: true });
    const link = { client, upstream };
    links.add(link);
    const close = () => (links.delete(link), client.destroy(), upstream.destroy());
    for (const socket of [client, upstream]) socket.on("error", close).on("close", close);
    client.pipe(upstream);
    upstream.on("data", (bytes) => client.write(bytes));
    if (isHolding) upstream.pause();
  });
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  return {
    port: server.address().port,
    countConnections: () => links.size,
    holdReplies(holds) {
      isHolding = holds;
      for (const { upstream } of links) upstream[holds ? "pause" : "resume"]();
    },
    setDown(down) {
      isDown = down;
      if (down) for (const { client } of links) client.destroy();
    },
  };
}
