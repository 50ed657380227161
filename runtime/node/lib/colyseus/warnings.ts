// The warnings of the Colyseus binding. Colyseus and rooms ignore many promises.
export { warn, warnRarely } from "../warnings.js";
