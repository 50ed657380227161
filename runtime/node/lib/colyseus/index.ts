import "../bundle-check.js";

export { HeadcountDriver } from "./driver/index.js";
export { type DurableOptions, drainRooms, durable, moveRoom, saveRoom } from "./durable/index.js";
export { clearRoomTimer, setRoomTimer } from "./durable/room-timers.js";
export { type ForwardingOptions, forwardWebSockets } from "./forwarding/index.js";
export { type MatchmadeOptions, matchOf, matchmade } from "./matchmade.js";
export { HeadcountPresence } from "./presence/index.js";
export { type Gap, gapTopic } from "./presence/topics.js";
