import { runOnRedis } from "../harness/redis-backend.mjs";

await runOnRedis("signals.test.mjs");
