// Each node's health, and the headline that summarizes the cluster's.

/** How long a refused connection is reported. A refused node retries within this time. */
const RECENT_REFUSAL_SECONDS = 30;

const conditionsOf = (answer) => answer?.conditions ?? [];

export const hasFailingDisk = (answer) => conditionsOf(answer).includes("disk_failing");

/** The most node names listed for one problem in the headline; above that, only a count is shown. */
const MAX_NAMES = 3;

/** The unhealthy states, worst first, each with its singular and plural phrase for the headline. */
const PHRASES = {
  "not serving": ["cannot serve", "cannot serve"],
  alone: ["is alone"],
  "out of reach": ["is out of reach", "are out of reach"],
  down: ["is down", "are down"],
  "no link": ["has no link", "have no link"],
  "no answer": ["is not responding", "are not responding"],
  "no majority": ["refuses atomic commands: no majority", "refuse atomic commands: no majority"],
  "no primary": ["reaches no primary", "reach no primary"],
  "stalled log": ["cannot apply its Raft log", "cannot apply their Raft logs"],
  "memory full": ["refuses writes: memory is full", "refuse writes: memory is full"],
  "not voting": ["cannot vote", "cannot vote"],
  "full disk": ["has a full disk", "have full disks"],
  "mixed modes": ["sees Redis ports in both modes", "see Redis ports in both modes"],
  "saturated link": ["cannot keep up with the writes", "cannot keep up with the writes"],
  lagging: ["lags behind", "lag behind"],
  "failing disk": ["has a failing disk", "have failing disks"],
  "expiry suspended": ["keeps expired keys", "keep expired keys"],
  overloaded: ["is overloaded", "are overloaded"],
  "refusing clients": ["turns new clients away", "turn new clients away"],
  "invalid certificate": ["has an invalid certificate", "have invalid certificates"],
  "slow disk": ["has a slow disk", "have slow disks"],
  "files not loaded": ["has not loaded its ACL or TLS files", "have not loaded their ACL or TLS files"],
  "expiring certificate": ["has a certificate that expires soon", "have certificates that expire soon"],
  waiting: ["is waiting for more nodes", "are waiting for more nodes"],
  "lacks links": ["lacks links", "lack links"],
  refusing: ["is refusing connections", "are refusing connections"],
  "no UDP": ["receives no gossip (UDP)", "receive no gossip (UDP)"],
  joining: ["is joining", "are joining"],
  leaving: ["is leaving", "are leaving"],
};

/** A member's unhealthy states, worst first. */
function statesOf({ state, link }, { answer, error } = {}, members) {
  if (state !== "up") return [state];
  // A broken link to a node that this node cannot reach either is attributed to the unreachable node.
  const reached = members.filter((other) => ["linked", "no UDP", "this node"].includes(other.link));
  const troubles = reached.map(({ name }) => answer?.troubles[name]);
  const has = (condition) => conditionsOf(answer).includes(condition);
  const applies = {
    "not serving": answer?.can_serve === false && !has("joining") && !has("leaving"),
    alone: members.filter((other) => other.state === "up").length === 1 && answer?.cluster_size !== 1,
    "out of reach": link === "out of reach" || answer?.stats.cluster.is_out_of_reach,
    "no link": link === "no link",
    "no answer": link === "linked" && error && !error.includes("built without"),
    "no majority": has("no_majority"),
    "no primary": has("no_primary"),
    "stalled log": has("log_stalled"),
    "memory full": has("memory_full"),
    "not voting": has("not_voting"),
    "full disk": has("disk_full"),
    "mixed modes": has("mixed_modes"),
    "saturated link": has("link_saturated"),
    lagging: has("lagging") && !has("link_saturated"),
    "expiry suspended": has("expiry_suspended"),
    overloaded: has("overloaded"),
    "refusing clients": has("refusing_clients"),
    "invalid certificate": has("certificate_invalid"),
    "slow disk": has("disk_slow"),
    "files not loaded": has("credentials_not_loaded"),
    "expiring certificate": has("certificate_expiring"),
    leaving: has("leaving"),
    "failing disk": hasFailingDisk(answer),
    waiting: answer?.waits_for_quorum,
    "lacks links": troubles.includes("no link") || troubles.includes("silent"),
    refusing: (answer?.refused_seconds_ago ?? Infinity) < RECENT_REFUSAL_SECONDS,
    "no UDP": troubles.includes("no UDP"),
    joining: answer && !answer.is_ready && !answer.waits_for_quorum,
  };
  return Object.keys(PHRASES).filter((name) => applies[name]);
}

/** The members, each with its `states`: empty if it is healthy. */
export const withStates = (members, responses) => members.map((member) => ({ ...member, states: statesOf(member, responses[member.name], members) }));

const rank = ({ states: [worst = "up"] }) => [...Object.keys(PHRASES), "up"].indexOf(worst);
export const worstFirst = (a, b) => rank(a) - rank(b);

/** Summarizes the cluster's health, problems first. `own` is the answer of the node that serves this page. */
export function headline(nodes, own) {
  const clusterSize = own?.cluster_size ?? 0;
  const troubles = Object.entries(PHRASES).flatMap(([state, [one, several]]) => {
    const names = nodes.filter(({ states }) => states.includes(state)).map(({ name }) => name);
    if (!names.length) return [];
    return `${names.length > MAX_NAMES ? `${names.length} nodes` : names.join(", ")} ${names.length === 1 ? one : several}`;
  });
  const missing = clusterSize - nodes.length;
  if (missing > 0) return { text: [...troubles, `${missing} of ${clusterSize} nodes missing`].join("; "), isHealthy: false };
  if (!troubles.length && conditionsOf(own).includes("nodes_missing")) troubles.push("a voter or a persistent node is missing");
  if (!troubles.length && conditionsOf(own).includes("node_slow")) troubles.push("a node responds slowly");
  const all = `${nodes.length} ${nodes.length === 1 ? "node" : "nodes"}`;
  return { text: troubles.length ? `${troubles.join("; ")} (${all}${nodes.length > 1 ? " in all" : ""})` : `${all}, all up`, isHealthy: !troubles.length };
}
