// Lists of sessions: a topic's pages, and the search for a player. An open list follows its sessions.
//
// The URL's fragment selects the list: `#topic=NAME`, `#player=NAME` or `#search=PREFIX`. Links and forms only change
// the fragment, so every list can be shared, and Back works.
import { element, link, plural, row } from "./render.js";

const byId = (id) => document.getElementById(id);

/** The status with which a node says that it is still building its index. */
const BUILDING = 503;

/** A node cuts names off at 1 KiB, or at the start of the character there, and appends "...". */
const MIN_TRUNCATED_BYTES = 1021;

/** The bytes of the console's escapes, in hexadecimal. */
const ESCAPES = { "\\": "5c", '"': "22", n: "0a", r: "0d", t: "09", a: "07", b: "08" };

/** Returns `undefined` unless the bytes are valid UTF-8. */
function decode(encoded) {
  try {
    return decodeURIComponent(encoded);
  } catch {
    return undefined;
  }
}

/** A node quotes a name that is not valid UTF-8. Returns its percent-encoded bytes, or `undefined` for any other text. */
export function unquote(text) {
  const encoded = /^"(.*)"$/.exec(text)?.[1].replace(/\\x([0-9a-f]{2})|\\([\\"nrtab])|./gu, (character, hex, escape) =>
    (hex || escape ? `%${hex ?? ESCAPES[escape]}` : encodeURIComponent(character)));
  return encoded && decode(encoded) === undefined ? encoded : undefined;
}

/** The percent-encoded prefixes of the names that a node displays as `text`. Quotes may be part of the name itself. */
function prefixesOf(text) {
  const isTruncated = text.endsWith("...") && new TextEncoder().encode(text).length >= MIN_TRUNCATED_BYTES + 3;
  const start = isTruncated ? text.slice(0, -3) : text;
  return [encodeURIComponent(start), unquote(start)].filter((prefix) => prefix !== undefined);
}

/** Encodes what a typed fragment leaves unencoded, so that `&`, `+` and a stray `%` are part of the name. */
const normalize = (value) => value.replace(/(%[0-9a-f]{2})|./gisu, (character, escape) => escape ?? encodeURIComponent(character));

/** A cell that links to the topic. */
export function topicCell({ text, encoded }) {
  const cell = element("td", "", "name");
  cell.append(Object.assign(link(text, "topic", encoded), { title: text }));
  return cell;
}

/** A cell that scrolls if its content is long. */
function textCell(content) {
  const [cell, box] = [element("td", "", "text"), element("div", "")];
  box.append(content);
  cell.append(box);
  return cell;
}

function sessionRow({ player, topic, node, meta, away }) {
  const name = link(player, "player", encodeURIComponent(player), "player");
  return row(textCell(name), ...(topic ? [topicCell(topic)] : []), away ? element("td", "away", "muted") : element("td", node ?? ""), textCell(meta));
}

const showStatus = (textContent, className = "muted") => Object.assign(byId("sessions-status"), { textContent, className });

function showList(title, items, note) {
  const hadFocus = byId("sessions").contains(document.activeElement);
  byId("sessions-title").replaceChildren(...title);
  byId("sessions-topic").hidden = !items[0]?.topic;
  byId("sessions-list").hidden = !items.length;
  byId("sessions").replaceChildren(...items.map(sessionRow));
  byId("sessions-note").textContent = note;
  if (hadFocus) byId("sessions-title").focus({ preventScroll: true });
}

const REFRESH_INTERVAL_MS = 1000;

/** Handles the forms and the URL's fragment. `describe` gives the text for an error of `fetchJson`. */
export function enableLookups(fetchJson, describe) {
  /** Only the latest request's reply is shown. */
  let latest;

  async function load(paths, show) {
    const request = (latest = {});
    /** The replies that are on the page. Showing the same again would lose the focus and the selection. */
    let shown;
    showStatus("Loading");
    while (latest === request) {
      const { replies, error } = await Promise.all(paths.map(fetchJson)).then((replies) => ({ replies }), (error) => ({ error }));
      if (latest !== request) return;
      if (error?.status === BUILDING) {
        showStatus("The node is building its presence index.");
        await new Promise((resolve) => setTimeout(resolve, 200));
        continue;
      }
      showStatus(error ? describe(error) : "", "bad");
      byId("sessions-result").hidden = Boolean(error);
      const text = JSON.stringify(replies ?? null);
      if (replies && text !== shown) show(...replies);
      if (!shown) {
        byId("sessions-list").scrollTop = 0;
        byId("lookup").scrollIntoView({ block: "nearest" });
      }
      shown = text;
      await new Promise((resolve) => setTimeout(resolve, REFRESH_INTERVAL_MS));
    }
  }

  /** `cursors` has the cursor of each page after the first, up to the wanted one. */
  function openTopic(encoded, cursors = []) {
    load([`players/topic?name=${encoded}${cursors.length ? `&from=${cursors.at(-1)}` : ""}`], ({ topic, players, sessions, items, next }) => {
      const counts = `: ${plural(players, "player")} with ${plural(sessions, "session")}`;
      showList([element("bdi", topic.text, "player"), counts], items, sessions ? `Page ${cursors.length + 1}` : "");
      byId("pager").hidden = !next && !cursors.length;
      Object.assign(byId("previous"), { disabled: !cursors.length, onclick: () => openTopic(encoded, cursors.slice(0, -1)) });
      Object.assign(byId("next"), { disabled: !next, onclick: () => openTopic(encoded, [...cursors, next]) });
    });
  }

  /** `name` is as the node displays it. The node searches by prefix, and lists an exact match first. */
  function openPlayer(name) {
    load(prefixesOf(name).map((prefix) => `players/find?name=${prefix}`), (...replies) => {
      const isWanted = ({ player }) => player === name;
      const items = replies.flatMap((reply) => reply.items).filter(isWanted);
      const hasMore = replies.some((reply) => reply.has_more && reply.items.every(isWanted));
      const topics = new Set(items.map(({ topic }) => topic.encoded));
      const counts = hasMore ? `the first ${plural(items.length, "session")}` : `${plural(items.length, "session")} in ${plural(topics.size, "topic")}`;
      showList(["Player ", element("bdi", name, "player"), `: ${items.length ? counts : "no sessions"}`], items, "");
      byId("pager").hidden = true;
    });
  }

  function find(name) {
    load([`players/find?name=${encodeURIComponent(name)}`], ({ items, has_more: hasMore }) => {
      const found = items.length ? `${hasMore ? "The first " : ""}${plural(items.length, "session")} of players whose names begin with ` : "No player's name begins with ";
      showList([found, element("bdi", name)], items, hasMore ? "There are more. Enter more of the name." : "");
      byId("pager").hidden = true;
    });
  }

  function closeList() {
    if (latest || byId("sessions-status").matches(".bad")) showStatus("");
    latest = undefined;
    byId("sessions-result").hidden = true;
  }

  function showFragment() {
    const [, kind, value] = /^#(topic|player|search)=(.*)$/s.exec(location.hash) ?? [];
    if (!kind) {
      closeList();
      // The browser's own scrolling came too early: the page was still hidden, or had the list.
      if (location.hash) byId(location.hash.slice(1))?.scrollIntoView();
      return;
    }
    const encoded = normalize(value);
    const name = decode(encoded);
    byId("topic").value = kind === "topic" ? (name ?? "") : "";
    byId("player").value = kind === "topic" ? "" : (name ?? "");
    if (kind === "topic") {
      openTopic(encoded);
    } else if (name === undefined) {
      closeList();
      showStatus("The player's name in this link is not valid UTF-8. Search for the start of the name.", "bad");
    } else if (kind === "player") {
      openPlayer(name);
    } else {
      find(name);
    }
  }

  const onSubmit = (form, input, kind) => byId(form).addEventListener("submit", (event) => {
    event.preventDefault();
    const previous = location.hash;
    location.hash = `${kind}=${encodeURIComponent(byId(input).value.toWellFormed())}`;
    if (location.hash === previous) showFragment();
  });
  onSubmit("find-player", "player", "search");
  onSubmit("open-topic", "topic", "topic");
  // A link to the current list changes no fragment, and refreshes the list.
  byId("content").addEventListener("click", ({ target }) => {
    if (target.closest("a")?.hash === location.hash) showFragment();
  });
  window.addEventListener("hashchange", showFragment);
  showFragment();
}
