// What is wrong with each node, and with the cluster, in words.

/** For how many seconds a refused caller is news. A node that is refused calls again sooner. */
const REFUSED_LATELY = 30;

/** A node whose file is more seconds behind has a disk that is full, broken or hangs. `INFO` has the same bound. */
const MAX_DISK_BEHIND = 5;

export const hasFailingDisk = (answer) => answer?.stats.presence.disk_behind_seconds > MAX_DISK_BEHIND;

/** Names in a part of the headline; more are counted. */
const NAMED = 3;

/** The states of a node that is not well, the worst first, each with what the headline says of one and of several. */
const WORDS = {
  alone: ["is alone"],
  "out of reach": ["is out of reach", "are out of reach"],
  down: ["is down", "are down"],
  "no link": ["has no link", "have no link"],
  "no answer": ["does not answer", "do not answer"],
  "no majority": ["refuses atomic commands: no majority", "refuse atomic commands: no majority"],
  "failing disk": ["has a failing disk", "have failing disks"],
  waiting: ["waits for its fleet", "wait for their fleet"],
  "lacks links": ["lacks links", "lack links"],
  refusing: ["refuses callers", "refuse callers"],
  "no UDP": ["misses gossip (UDP)", "miss gossip (UDP)"],
  joining: ["is joining", "are joining"],
};

/** What is wrong with a member, the worst first. */
function statesOf({ state, link }, { answer, error } = {}, members) {
  if (state !== "up") return [state];
  // Trouble with a node that this one cannot reach either is that node's.
  const reached = members.filter((other) => ["linked", "no UDP", "this node"].includes(other.link));
  const troubles = reached.map(({ name }) => answer?.troubles[name]);
  const holds = {
    alone: members.filter((other) => other.state === "up").length === 1 && answer?.fleet_size !== 1,
    "out of reach": link === "out of reach" || answer?.stats.cluster.is_out_of_reach,
    "no link": link === "no link",
    "no answer": link === "linked" && error && !error.startsWith("it is older"),
    "no majority": answer?.lacks_majority,
    "failing disk": hasFailingDisk(answer),
    waiting: answer?.waits_for_fleet,
    "lacks links": troubles.includes("no link") || troubles.includes("silent"),
    refusing: (answer?.refused_seconds_ago ?? Infinity) < REFUSED_LATELY,
    "no UDP": troubles.includes("no UDP"),
    joining: answer && !answer.is_ready && !answer.waits_for_fleet,
  };
  return Object.keys(WORDS).filter((word) => holds[word]);
}

/** The members, each with its `states`: none when it is well. */
export const judge = (members, told) => members.map((member) => ({ ...member, states: statesOf(member, told[member.name], members) }));

const rank = ({ states: [worst = "up"] }) => [...Object.keys(WORDS), "up"].indexOf(worst);
export const worstFirst = (a, b) => rank(a) - rank(b);

/** How the cluster does: first what is wrong. */
export function headline(nodes, fleetSize = 0) {
  const troubles = Object.entries(WORDS).flatMap(([state, [one, several]]) => {
    const names = nodes.filter(({ states }) => states.includes(state)).map(({ name }) => name);
    if (!names.length) return [];
    return `${names.length > NAMED ? `${names.length} nodes` : names.join(", ")} ${names.length === 1 ? one : several}`;
  });
  const missing = fleetSize - nodes.length;
  if (missing > 0) return { text: [...troubles, `${missing} of ${fleetSize} nodes missing`].join("; "), isWell: false };
  const all = `${nodes.length} ${nodes.length === 1 ? "node" : "nodes"}`;
  return { text: troubles.length ? `${troubles.join("; ")} (${all}${nodes.length > 1 ? " in all" : ""})` : `${all}, all up`, isWell: !troubles.length };
}
