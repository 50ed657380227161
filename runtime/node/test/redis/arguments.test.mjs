import { runOnRedis } from "../harness/redis-backend.mjs";

await runOnRedis("arguments.test.mjs");
