import "../bundle-check.js";

export { TestCluster, type TestMember } from "./cluster.js";
export { type EventuallyOptions, eventually } from "./eventually.js";
export type { TestClusterOptions, TestNodeOptions, TestServerOptions, WaitOptions } from "./options.js";
export type { TestServer } from "./server-process.js";
