import { runOnRedis } from "../harness/redis-backend.mjs";

await runOnRedis("followers.test.mjs");
