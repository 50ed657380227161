// A node in a process of its own, which a test can pause.
import { serveCommands } from "./child.mjs";
import { startNode } from "./nodes.mjs";

const node = await startNode(JSON.parse(process.argv[2]));
serveCommands({}, { address: node.me().address });
