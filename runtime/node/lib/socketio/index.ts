import "../bundle-check.js";
import "./peer-check.js";

export { createAdapter, type HeadcountAdapter } from "./adapter.js";
export { Emitter, type EmitterOptions, type FetchedSocket } from "./emitter/index.js";
export type { MalformedPacket } from "./emitter/redis/subscription.js";
export type { AdapterOptions } from "./options.js";
