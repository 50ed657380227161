import { runOnRedis } from "../harness/redis-backend.mjs";

await runOnRedis("sessions.test.mjs");
