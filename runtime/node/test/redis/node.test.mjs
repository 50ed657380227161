import { runOnRedis } from "../harness/redis-backend.mjs";

await runOnRedis("node.test.mjs");
