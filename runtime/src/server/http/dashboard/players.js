// The head count: the sessions online, over time and by node, and the fullest topics.
import { drawChart } from "./chart.js";
import { element, number, plural, row, time, updateTable } from "./render.js";
import { topicCell } from "./sessions.js";

const byId = (id) => document.getElementById(id);

/** The age from which the count of topics is shown with its age. */
const OLD_SECONDS = 10;

/** Rows of a name, a bar and a count. */
function barRows(entries) {
  const max = Math.max(1, ...entries.map(([, count]) => count));
  return entries.map(([name, value]) => {
    const bar = element("td", "", "bar");
    bar.append(Object.assign(element("progress", ""), { max, value, ariaHidden: "true" }));
    return row(name, bar, element("td", number(value), "number"));
  });
}

/** Nodes that are up are listed even without sessions. A session that is away is on no node. */
function nodeRows(nodes, away, members) {
  const counts = new Map(members.filter(({ state }) => state === "up").map(({ name }) => [name, 0]));
  for (const { name, sessions } of nodes) counts.set(name ?? "nodes that have left", sessions);
  const sorted = [...counts].sort(([a], [b]) => a.localeCompare(b, "en", { numeric: true }));
  const rows = sorted.map(([name, sessions]) => [element("td", name, "text"), sessions]);
  return barRows(away ? [...rows, [element("td", "away", "muted"), away]] : rows);
}

export function showPlayers({ sessions, away, nodes, history, topics }, members) {
  byId("online").textContent = number(sessions);
  byId("online-unit").textContent = `${sessions === 1 ? "session" : "sessions"} online${sessions && topics?.occupied ? `, in ${plural(topics.occupied, "topic")}` : ""}`;
  byId("nobody").hidden = sessions > 0;
  byId("sessions-hint").hidden = !sessions;
  drawChart([...history, [0, sessions]]);
  updateTable("by-node", nodeRows(nodes, away, members));
  byId("fullest-title").textContent = `Topics with the most sessions${topics?.seconds_ago >= OLD_SECONDS ? `, ${time(topics.seconds_ago)} ago` : ""}`;
  updateTable("fullest", topics ? barRows(topics.fullest.map(({ topic, sessions }) => [topicCell(topic), sessions])) : [row(element("td", "counting", "muted"))]);
}
