// A node in a process of its own, which takes a seat and reports how that ends.
import { serveCommands } from "./child.mjs";
import { startNode } from "./nodes.mjs";

const node = await startNode(JSON.parse(process.argv[2]));
const seat = await node.roster("duel").tryTrack("ann", null, 1);
serveCommands({ ended: () => seat.ended }, { isSeated: seat !== null });
