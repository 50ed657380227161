// Compiled against the package's declarations, and never run.
import { TestCluster, eventually } from "headcount/testing";

await using cluster = await TestCluster.start({
  nodes: 1,
  servers: { file: new URL("game.mjs", import.meta.url), args: (port) => [port] },
  options: { limits: { homeWait: "1s" } },
});
const [[node], [server]] = [cluster.nodes, cluster.servers];
await cluster.partition([node, server]);
await cluster.pause(server, { signal: AbortSignal.timeout(1000) });
await eventually(() => node.roster("lobby").count(), 2);
// @ts-expect-error -- only a server can be paused
await cluster.pause(node);
// @ts-expect-error -- the cluster chooses the seeds
await TestCluster.start({ options: { seeds: [] } });
