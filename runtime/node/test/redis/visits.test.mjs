import { runOnRedis } from "../harness/redis-backend.mjs";

await runOnRedis("visits.test.mjs");
