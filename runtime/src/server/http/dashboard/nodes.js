// The cluster tables: members, links, load, actors and warnings.
import { latencyRows } from "./latency.js";
import { bytes, element, link, number, row, time, updateTable } from "./render.js";
import { drawRing } from "./ring.js";
import { unquote } from "./sessions.js";
import { hasFailingDisk, headline, withStates, worstFirst } from "./states.js";

const byId = (id) => document.getElementById(id);
const formatOptional = (value, format) => (value === null ? "" : format(value));

/** A node's link problems with nodes that are up. Dead nodes are omitted, because their own rows show that. */
function linksCell({ answer, error } = {}, isUp) {
  if (error) return element("td", error, "bad text");
  const troubles = Object.entries(answer?.troubles ?? {}).filter(([other]) => isUp(other)).map(([other, trouble]) => `${other}: ${trouble}`);
  return element("td", troubles.join(", ") || (answer ? "all" : ""), troubles.length ? "bad text" : "");
}

function memberRow(member, response, isUp) {
  const [state = "up"] = member.states;
  const roles = [member.role, response?.answer?.primary === member.name && "primary"].filter(Boolean);
  return row(
    element("td", member.name, state === "up" ? "" : "bad"),
    element("td", [state, ...roles].join(", "), state === "up" ? "good" : "bad"),
    linksCell(response, isUp),
    element("td", member.address),
    element("td", member.version ?? "unknown", member.version ? "" : "muted"),
    element("td", formatOptional(member.state_for_seconds, (seconds) => (seconds ? time(seconds) : "now")), "number"),
    element("td", formatOptional(member.round_trip_seconds, time), "number"),
    element("td", formatOptional(member.clock_ahead_seconds, (ahead) => `${ahead < 0 ? "−" : "+"}${time(Math.abs(ahead))}`), "number"),
  );
}

/** How far a node is behind its peers. */
function lagCell({ conditions, stats }) {
  const lag = stats.presence.replication_lag_seconds;
  return element("td", lag ? time(lag) : "< 1 s", conditions.includes("lagging") ? "bad number" : "number");
}

/** The size of a node's file, or how far it is behind. */
function diskCell(answer) {
  const { disk_bytes: size, disk_behind_seconds: behind } = answer.stats.presence;
  return hasFailingDisk(answer) ? element("td", `${time(behind)} behind`, "bad number") : element("td", size ? bytes(size) : "", "number");
}

/** Each node's counters at the previous poll, for computing rates. */
let lastSample = { at: 0, counts: {} };

function loadRows(answers) {
  const at = performance.now();
  const counts = Object.fromEntries(answers.map(([name, { stats }]) => [name, stats.presence]));
  const rows = answers.map(([name, answer]) => {
    const { presence, cluster } = answer.stats;
    const known = lastSample.counts[name] ?? presence;
    // A restarted node's counters start from zero.
    const rate = (count) => number(Math.max(0, ((presence[count] - known[count]) * 1000) / (at - lastSample.at)));
    return row(element("td", name), lagCell(answer), ...[
      number(presence.rows),
      `${bytes(presence.memory_bytes)} (${number((100 * presence.memory_bytes) / presence.memory_limit)} %)`,
      rate("local_ops"),
      rate("messages_published"),
      rate("messages_dropped"),
      bytes(presence.queued_bytes),
      number(presence.open_calls),
      rate("calls_to_try_again"),
      number(cluster.clients),
      number(presence.resp_connections),
    ].map((text) => element("td", text, "number")), diskCell(answer));
  });
  lastSample = { at, counts };
  return rows;
}

/** One row for each kind of actor on each host. */
function actorRows(answers) {
  const hosted = answers.flatMap(([name, answer]) => Object.entries(answer.actors).map(([kind, stats]) => ({ kind, name, stats })));
  // Every node reports the failed actors of the cluster, and has a matchmaker kind for each kind that it hosts.
  const isShown = ({ kind, stats }) => stats.actors + stats.asleep + stats.restarts + stats.dropped + stats.unreadable > 0 || !(stats.failed || kind.endsWith("%pools"));
  return hosted.filter(isShown).sort((a, b) => a.kind.localeCompare(b.kind)).map(({ kind, name, stats }) => row(
    element("td", kind, "text"),
    element("td", name),
    ...[stats.actors, stats.asleep, stats.queued].map((count) => element("td", number(count), "number")),
    ...[stats.dropped, stats.slow_handlers, stats.restarts, stats.unreadable].map((count) => element("td", number(count), count ? "bad number" : "number")),
  ));
}

/** `own` is the answer of the node that serves this page. */
function showActors(answers, own) {
  const rows = actorRows(answers);
  const failed = Object.values(own?.actors ?? {}).reduce((sum, stats) => sum + stats.failed, 0);
  byId("actors-section").hidden = !rows.length && !failed;
  byId("failed-actors-title").textContent = `Failed actors: ${number(failed)}`;
  updateTable("actors", rows);
  updateTable("failed-actors", (own?.failed_actors ?? []).map(({ kind, id, node, reason }) => row(
    element("td", kind, "text"),
    element("td", id, "text"),
    element("td", node),
    element("td", reason, "bad text"),
  )));
}

/** Each node that uses a kind reports the servers of the whole cluster. */
function showServers(answers) {
  const kinds = new Map(answers.flatMap(([, answer]) => Object.entries(answer.servers)));
  byId("servers-section").hidden = !kinds.size;
  updateTable("servers", [...kinds].sort(([a], [b]) => a.localeCompare(b)).map(([kind, stats]) => row(
    element("td", kind, "text"),
    ...[stats.free_servers, stats.free_matches].map((count) => element("td", number(count), count ? "number" : "bad number")),
  )));
}

/** The busiest keys or topics, summed over all nodes. */
function busiest(answers, which) {
  const rates = new Map();
  for (const [, answer] of answers) {
    for (const { name, per_second: rate } of answer[which]) rates.set(name, (rates.get(name) ?? 0) + rate);
  }
  return [...rates].sort(([, a], [, b]) => b - a).slice(0, 10);
}

function busyRow(name, rate) {
  return row(typeof name === "string" ? element("td", name, "text") : name, element("td", `${number(rate)} /s`, "number"));
}

function keyRow([name, rate]) {
  // A binary key is escaped as in the console, and cannot be typed into the search field.
  if (name.startsWith('"')) return busyRow(name, rate);
  const cell = document.createElement("td");
  cell.append(element("button", name, "text"));
  return busyRow(cell, rate);
}

function topicRow([name, rate]) {
  const cell = element("td", "", "text");
  cell.append(link(name, "topic", unquote(name) ?? encodeURIComponent(name)));
  return busyRow(cell, rate);
}

/** The warnings of all nodes. Identical warnings are merged. */
function warningRows(answers) {
  const warnings = new Map();
  for (const [name, answer] of answers) {
    for (const { text, seconds_ago: ago, is_error: isError } of answer.warnings) {
      const known = warnings.get(text) ?? { names: new Set(), ago, isError };
      known.names.add(name);
      known.ago = Math.min(known.ago, ago);
      warnings.set(text, known);
    }
  }
  const latest = [...warnings].sort(([, a], [, b]) => a.ago - b.ago).slice(0, 20);
  return latest.map(([text, { names, ago, isError }]) => row(
    element("td", ago ? `${time(ago)} ago` : "now", "muted"),
    element("td", names.size > 3 ? `${names.size} nodes` : [...names].join(", ")),
    element("td", text, isError ? "bad text" : "text"),
  ));
}

/** `search` is called with the key that the user clicked. */
export function showNodes(members, responses, search) {
  const [me] = members;
  const cluster = responses[me.name]?.answer?.cluster;
  if (cluster) {
    document.title = `${me.name} · ${cluster}`;
    byId("cluster").replaceChildren("Cluster ", element("strong", cluster), `, from ${me.name}`);
  }
  byId("me").textContent = me.name;
  const byName = (a, b) => a.localeCompare(b, "en", { numeric: true });
  const sorted = withStates(members, responses).sort((a, b) => byName(a.name, b.name));
  const { text, isHealthy } = headline(sorted, responses[me.name]?.answer);
  Object.assign(byId("title"), { textContent: text, className: isHealthy ? "" : "bad" });
  const up = new Set(members.filter(({ state }) => state === "up").map(({ name }) => name));
  const answers = Object.entries(responses).filter(([, { answer }]) => answer).map(([name, { answer }]) => [name, answer]);
  answers.sort(([a], [b]) => byName(a, b));
  updateTable("members", sorted.toSorted(worstFirst).map((member) => memberRow(member, responses[member.name], (name) => up.has(name))));
  const nodes = sorted.map(({ name, states }) => ({ name, isUp: !states.length, hasResponded: Boolean(responses[name]?.answer) }));
  const troubles = Object.fromEntries(answers.map(([name, answer]) => [name, answer.troubles]));
  drawRing(byId("ring"), nodes, (a, b) => Boolean(troubles[a]?.[b] || troubles[b]?.[a]));
  const unresponsive = sorted.filter(({ name }) => !responses[name]?.answer).map(({ name }) => row(element("td", name), element("td", "not responding", "bad")));
  updateTable("load", [...unresponsive, ...loadRows(answers)]);
  updateTable("latency", latencyRows(answers));
  showServers(answers);
  showActors(answers, responses[me.name]?.answer);
  for (const [id, which] of [["keys", "busiest_keys"], ["reads", "most_read_keys"]]) {
    updateTable(id, busiest(answers, which).map(keyRow));
    byId(id).onclick = ({ target }) => target.closest("button") && search(target.textContent);
  }
  updateTable("topics", busiest(answers, "busiest_topics").map(topicRow));
  updateTable("warnings", warningRows(answers));
}
