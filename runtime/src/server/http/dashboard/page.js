// Polls the node once a second for the status of all nodes, and renders it.
import { showFailure, showFindings } from "./doctor.js";
import { showResults } from "./key.js";
import { showNodes } from "./nodes.js";
import { showPlayers } from "./players.js";
import { enableLookups } from "./sessions.js";

const POLL_INTERVAL_MS = 1000;
const DOCTOR_INTERVAL_MS = 3000;
const byId = (id) => document.getElementById(id);
let token = sessionStorage.getItem("token") ?? "";

async function fetchJson(path) {
  const headers = token ? { Authorization: `Bearer ${token}` } : {};
  const response = await fetch(path, { headers, signal: AbortSignal.timeout(5 * POLL_INTERVAL_MS) });
  if (response.status === 401) {
    byId("login").hidden = false;
    throw new Error(token ? "This is not the node's token." : "");
  }
  if (!response.ok) throw Object.assign(new Error((await response.text()).trim()), { status: response.status });
  byId("login").hidden = true;
  return response.json();
}

async function search() {
  showResults(byId("results"), await fetchJson(`all/key?name=${encodeURIComponent(byId("key").value)}`));
}

const describe = (error) => (error instanceof TypeError || error.name === "TimeoutError" ? "The node is not responding." : error.message);

/** Runs an action that queries the node, and displays the error if it fails. */
async function attempt(action) {
  try {
    await action();
    byId("error").textContent = "";
  } catch (error) {
    byId("error").textContent = describe(error);
  }
}

/** The time of the last successful poll. */
let lastUpdate = Date.now();

async function poll() {
  await attempt(async () => {
    const [members, overviews, players] = await Promise.all(["members", "all/overview", "players"].map(fetchJson));
    showPlayers(players, members);
    showNodes(members, overviews, (key) => {
      byId("key").value = key;
      attempt(search);
    });
    if (byId("content").hidden) {
      byId("content").hidden = false;
      pollDoctor();
      // Only now is the token known to be right, and the page laid out.
      enableLookups(fetchJson, describe);
    }
    lastUpdate = Date.now();
  });
  const seconds = Math.round((Date.now() - lastUpdate) / POLL_INTERVAL_MS);
  byId("content").classList.toggle("stale", seconds > 2);
  if (seconds > 2 && !byId("content").hidden) {
    byId("error").textContent += ` The data below is ${seconds} s old; open the dashboard of another node.`;
  }
  setTimeout(poll, POLL_INTERVAL_MS);
}

/** Separate from `poll`, because the checks wait longer for a node that hangs. */
async function pollDoctor() {
  try {
    showFindings(await fetchJson("doctor"));
  } catch (error) {
    showFailure(describe(error));
  }
  setTimeout(pollDoctor, DOCTOR_INTERVAL_MS);
}

byId("login").addEventListener("submit", (event) => {
  event.preventDefault();
  token = byId("token").value;
  sessionStorage.setItem("token", token);
});
byId("search").addEventListener("submit", (event) => {
  event.preventDefault();
  attempt(search);
});
// A browser does not scroll to a focused link that is partly visible.
document.querySelector("nav").addEventListener("focusin", ({ target }) => {
  if (target.matches(":focus-visible")) target.parentElement.scrollLeft = target.offsetLeft - target.offsetWidth;
});
poll();
