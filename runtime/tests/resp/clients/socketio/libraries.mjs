// The Redis client libraries that Socket.IO's adapters accept, each with its defaults.
import { USER } from "../nodes.mjs";

export const connect = {
  async ioredis({ host, port }) {
    const { Redis } = await import("ioredis");
    const redis = new Redis({ host, port, ...USER, lazyConnect: true });
    await redis.connect();
    return redis;
  },
  async "node-redis"({ host, port }) {
    const { createClient } = await import("redis");
    const redis = createClient({ socket: { host, port }, ...USER });
    return redis.on("error", () => {}).connect(); // it reconnects, but only if its errors have a listener
  },
};
