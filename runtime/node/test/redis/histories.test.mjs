import { runOnRedis } from "../harness/redis-backend.mjs";

await runOnRedis("histories.test.mjs");
