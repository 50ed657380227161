import "../bundle-check.js";

export { HeadcountDriver } from "./driver.js";
export { type DurableOptions, durable, saveRoom } from "./durable/index.js";
export { type ForwardingOptions, forwardWebSockets } from "./forwarding.js";
export { HeadcountPresence } from "./presence.js";
