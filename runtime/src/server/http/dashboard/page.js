// Asks the node once a second for what all nodes tell, and shows it.
import { showFound } from "./key.js";
import { showNodes } from "./nodes.js";

const EVERY = 1000; // ms
const byId = (id) => document.getElementById(id);
let token = sessionStorage.getItem("token") ?? "";

async function ask(path) {
  const headers = token ? { Authorization: `Bearer ${token}` } : {};
  const answer = await fetch(path, { headers, signal: AbortSignal.timeout(5 * EVERY) });
  if (answer.status === 401) {
    byId("door").hidden = false;
    throw new Error(token ? "This is not the node's token." : "");
  }
  if (!answer.ok) throw new Error((await answer.text()).trim());
  byId("door").hidden = true;
  return answer.json();
}

async function search() {
  showFound(byId("found"), await ask(`all/key?name=${encodeURIComponent(byId("key").value)}`));
}

/** Does something that asks the node, and says so when it fails. */
async function attempt(work) {
  try {
    await work();
    byId("trouble").textContent = "";
  } catch (error) {
    byId("trouble").textContent = error instanceof TypeError || error.name === "TimeoutError" ? "The node does not answer." : error.message;
  }
}

/** When the node answered last. */
let heard = Date.now();

async function follow() {
  await attempt(async () => {
    const [members, overviews] = await Promise.all([ask("members"), ask("all/overview")]);
    showNodes(members, overviews, (key) => {
      byId("key").value = key;
      attempt(search);
    });
    byId("shown").hidden = false;
    heard = Date.now();
  });
  const seconds = Math.round((Date.now() - heard) / EVERY);
  byId("shown").classList.toggle("old", seconds > 2);
  if (seconds > 2 && !byId("shown").hidden) {
    byId("trouble").textContent += ` What is below is ${seconds} s old; open the page of another node.`;
  }
  setTimeout(follow, EVERY);
}

byId("door").addEventListener("submit", (event) => {
  event.preventDefault();
  token = byId("token").value;
  sessionStorage.setItem("token", token);
});
byId("search").addEventListener("submit", (event) => {
  event.preventDefault();
  attempt(search);
});
follow();
