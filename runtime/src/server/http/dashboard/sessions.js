// Lists of sessions: a topic's pages, and the search for a player. They are read only on request.
import { element, plural, row } from "./render.js";

const byId = (id) => document.getElementById(id);

/** The status with which a node says that it is still building its index. */
const BUILDING = 503;

/** A cell whose button opens the topic. */
export function topicCell({ text, encoded }) {
  const [cell, button] = [element("td", "", "name"), element("button", text)];
  button.title = text;
  button.dataset.topic = encoded;
  cell.append(button);
  return cell;
}

/** A cell that scrolls if its text is long. */
function textCell(text, className) {
  const cell = element("td", "", "text");
  cell.append(element("div", text, className));
  return cell;
}

function sessionRow({ player, topic, node, meta }) {
  return row(textCell(player, "player"), ...(topic ? [topicCell(topic)] : []), element("td", node ?? ""), textCell(meta));
}

const showStatus = (textContent, className = "muted") => Object.assign(byId("sessions-status"), { textContent, className });

function showList(title, items, note) {
  byId("sessions-title").replaceChildren(...title);
  byId("sessions-topic").hidden = !items[0]?.topic;
  byId("sessions-list").hidden = !items.length;
  byId("sessions").replaceChildren(...items.map(sessionRow));
  byId("sessions-list").scrollTop = 0;
  byId("sessions-note").textContent = note;
}

/** Handles the forms and the topics' buttons. `describe` gives the text for an error of `fetchJson`. */
export function enableLookups(fetchJson, describe) {
  /** Only the latest request's reply is shown. */
  let latest;

  async function load(path, show) {
    const request = (latest = {});
    showStatus("Loading");
    while (latest === request) {
      const { reply, error } = await fetchJson(path).then((reply) => ({ reply }), (error) => ({ error }));
      if (latest !== request) return;
      if (error?.status === BUILDING) {
        showStatus("The node is building its presence index.");
        await new Promise((resolve) => setTimeout(resolve, 200));
        continue;
      }
      showStatus(error ? describe(error) : "", "bad");
      byId("sessions-result").hidden = Boolean(error);
      if (reply) show(reply);
      byId("lookup").scrollIntoView({ block: "nearest" });
      return;
    }
  }

  /** `cursors` has the cursor of each page after the first, up to the wanted one. */
  function openTopic(encoded, cursors = []) {
    load(`players/topic?name=${encoded}${cursors.length ? `&from=${cursors.at(-1)}` : ""}`, ({ topic, players, sessions, items, next }) => {
      const counts = `: ${plural(players, "player")} with ${plural(sessions, "session")}`;
      showList([element("bdi", topic.text, "player"), counts], items, sessions ? `Page ${cursors.length + 1}` : "");
      byId("pager").hidden = !next && !cursors.length;
      Object.assign(byId("previous"), { disabled: !cursors.length, onclick: () => openTopic(encoded, cursors.slice(0, -1)) });
      Object.assign(byId("next"), { disabled: !next, onclick: () => openTopic(encoded, [...cursors, next]) });
    });
  }

  function find(name) {
    load(`players/find?name=${encodeURIComponent(name)}`, ({ items, has_more: hasMore }) => {
      const found = items.length ? `${hasMore ? "The first " : ""}${plural(items.length, "session")} of players whose names begin with ` : "No player's name begins with ";
      showList([found, element("bdi", name)], items, hasMore ? "There are more. Enter more of the name." : "");
      byId("pager").hidden = true;
    });
  }

  const onSubmit = (form, input, action) => byId(form).addEventListener("submit", (event) => {
    event.preventDefault();
    action(byId(input).value.toWellFormed());
  });
  onSubmit("find-player", "player", find);
  onSubmit("open-topic", "topic", (name) => openTopic(encodeURIComponent(name)));
  byId("players").addEventListener("click", ({ target }) => {
    if (target.dataset.topic !== undefined) openTopic(target.dataset.topic);
  });
}
