import "../bundle-check.js";

export { createAdapter, type HeadcountAdapter } from "./adapter.js";
export { Emitter, type EmitterOptions } from "./emitter.js";
export type { AdapterOptions } from "./options.js";
