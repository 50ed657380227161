import { runOnRedis } from "../harness/redis-backend.mjs";

await runOnRedis("manual.test.mjs");
