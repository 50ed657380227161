import { runOnRedis } from "../harness/redis-backend.mjs";

await runOnRedis("rosters.test.mjs");
