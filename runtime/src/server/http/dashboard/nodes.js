// All nodes: who is there, how the links are, what each does, and what it warns of.
import { bytes, element, number, row, time } from "./made.js";
import { drawRing } from "./ring.js";
import { hasFailingDisk, headline, judge, worstFirst } from "./states.js";

const byId = (id) => document.getElementById(id);
const orNothing = (value, shown) => (value === null ? "" : shown(value));

/**
 * The troubles of a node with others that are up, in words. Links with dead nodes say nothing that their own rows do
 * not.
 */
function links({ answer, error } = {}, isUp) {
  if (error) return element("td", error, "bad text");
  const troubles = Object.entries(answer?.troubles ?? {}).filter(([other]) => isUp(other)).map(([other, trouble]) => `${other}: ${trouble}`);
  return element("td", troubles.join(", ") || (answer ? "all" : ""), troubles.length ? "bad text" : "");
}

function memberRow(member, told, isUp) {
  const [state = "up"] = member.states;
  return row(
    element("td", member.name, state === "up" ? "" : "bad"),
    element("td", state, state === "up" ? "good" : "bad"),
    links(told, isUp),
    element("td", member.address),
    element("td", member.version ?? "unknown", member.version ? "" : "faint"),
    element("td", orNothing(member.state_for_seconds, (seconds) => (seconds ? time(seconds) : "now")), "number"),
    element("td", orNothing(member.round_trip_seconds, time), "number"),
    element("td", orNothing(member.clock_ahead_seconds, (ahead) => `${ahead < 0 ? "−" : "+"}${time(Math.abs(ahead))}`), "number"),
  );
}

/** The size of a node's file, or how far it is behind. Older releases report neither. */
function diskCell(answer) {
  const { disk_bytes: size, disk_behind_seconds: behind } = answer.stats.presence;
  return hasFailingDisk(answer) ? element("td", `${time(behind)} behind`, "bad number") : element("td", size ? bytes(size) : "", "number");
}

/** What each node had counted when. */
let before = { at: 0, counts: {} };

function loadRows(answers) {
  const at = performance.now();
  const counts = Object.fromEntries(answers.map(([name, { stats }]) => [name, stats.presence]));
  const rows = answers.map(([name, answer]) => {
    const { presence, cluster } = answer.stats;
    const known = before.counts[name] ?? presence;
    // A node that has started again counts from zero.
    const rate = (count) => number(Math.max(0, ((presence[count] - known[count]) * 1000) / (at - before.at)));
    return row(element("td", name), ...[
      number(presence.rows),
      `${bytes(presence.memory_bytes)} (${number((100 * presence.memory_bytes) / presence.memory_limit)} %)`,
      rate("local_ops"),
      rate("messages_published"),
      rate("messages_dropped"),
      bytes(presence.queued_bytes),
      number(presence.open_calls),
      rate("calls_to_try_again"),
      number(cluster.clients),
      number(presence.resp_connections ?? 0),
    ].map((text) => element("td", text, "number")), diskCell(answer));
  });
  before = { at, counts };
  return rows;
}

/** The busiest names of all nodes together. */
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

/** Warnings of all nodes. What several say stands there once. */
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
    element("td", ago ? `${time(ago)} ago` : "now", "faint"),
    element("td", names.size > 3 ? `${names.size} nodes` : [...names].join(", ")),
    element("td", text, isError ? "bad text" : "text"),
  ));
}

/** Puts rows into a table, unless they are there: what is selected stays so, and so does the focus. */
function put(id, rows) {
  const place = byId(id);
  const made = document.createElement("tbody");
  made.append(...(rows.length ? rows : [row(element("td", "none", "faint"))]));
  if (place.innerHTML === made.innerHTML) return;
  const focused = place.contains(document.activeElement) ? document.activeElement.textContent : undefined;
  place.replaceChildren(...made.children);
  [...place.querySelectorAll("button")].find((button) => button.textContent === focused)?.focus();
}

/** `search` is called with a key that somebody chose. */
export function showNodes(members, told, search) {
  const [me] = members;
  document.title = `${me.name} · headcount`;
  byId("me").textContent = me.name;
  const byName = (a, b) => a.localeCompare(b, "en", { numeric: true });
  const sorted = judge(members, told).sort((a, b) => byName(a.name, b.name));
  const { text, isWell } = headline(sorted, told[me.name]?.answer?.fleet_size);
  Object.assign(byId("title"), { textContent: text, className: isWell ? "" : "bad" });
  const up = new Set(members.filter(({ state }) => state === "up").map(({ name }) => name));
  const answers = Object.entries(told).filter(([, { answer }]) => answer).map(([name, { answer }]) => [name, answer]);
  answers.sort(([a], [b]) => byName(a, b));
  put("members", sorted.toSorted(worstFirst).map((member) => memberRow(member, told[member.name], (name) => up.has(name))));
  const nodes = sorted.map(({ name, states }) => ({ name, isUp: !states.length, isHeard: Boolean(told[name]?.answer) }));
  const troubles = Object.fromEntries(answers.map(([name, answer]) => [name, answer.troubles]));
  drawRing(byId("ring"), nodes, (a, b) => Boolean(troubles[a]?.[b] || troubles[b]?.[a]));
  const silent = sorted.filter(({ name }) => !told[name]?.answer).map(({ name }) => row(element("td", name), element("td", "does not answer", "bad")));
  put("load", [...silent, ...loadRows(answers)]);
  put("keys", busiest(answers, "busiest_keys").map(([name, rate]) => {
    // A key that is no text is shown as the console shows it, and nobody could type it.
    if (name.startsWith('"')) return busyRow(name, rate);
    const cell = document.createElement("td");
    cell.append(element("button", name, "text"));
    return busyRow(cell, rate);
  }));
  byId("keys").onclick = ({ target }) => target.closest("button") && search(target.textContent);
  put("topics", busiest(answers, "busiest_topics").map(([name, rate]) => busyRow(name, rate)));
  put("warnings", warningRows(answers));
}
