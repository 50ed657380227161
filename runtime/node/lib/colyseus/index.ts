import "../bundle-check.js";

export { HeadcountDriver } from "./driver.js";
export { HeadcountPresence } from "./presence.js";
