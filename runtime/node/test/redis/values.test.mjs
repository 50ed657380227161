import { runOnRedis } from "../harness/redis-backend.mjs";

await runOnRedis("values.test.mjs");
