import "../bundle-check.js";

export { HeadcountDriver } from "./driver.js";
export { type DurableOptions, drainRooms, durable, moveRoom, saveRoom } from "./durable/index.js";
export { clearRoomTimer, setRoomTimer } from "./durable/room-timers.js";
export { type ForwardingOptions, forwardWebSockets } from "./forwarding.js";
export { type MatchmadeOptions, matchOf, matchmade } from "./matchmade.js";
export { HeadcountPresence } from "./presence.js";
export { type Gap, gapTopic } from "./topics.js";
