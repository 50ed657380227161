// The findings of `headcount doctor`. Their texts come from the nodes, so a new check needs no change here.
import { element } from "./render.js";

const byId = (id) => document.getElementById(id);

/** The most node names listed for one finding; above that, only a count is shown. */
const MAX_NAMES = 5;

/** The findings on display. They are replaced only if they change, so that a command can be selected and copied. */
let shown;

/** The nodes put commands and settings in backticks. */
const withCode = (text) => text.split("`").map((part, index) => (index % 2 ? element("code", part) : part));

function item([{ is_problem: isProblem, text, remedy }, nodes]) {
  const [what, how, both] = [element("p", "", isProblem ? "bad" : ""), element("p", ""), element("li", "")];
  const place = nodes.length > MAX_NAMES ? `${nodes.length} nodes` : nodes.join(", ");
  what.append(place && `On ${place}: `, ...withCode(text));
  how.append(...withCode(remedy));
  both.append(what, how);
  return both;
}

/** `findings` has pairs of a finding and the nodes that reported it. */
export function showFindings({ findings }) {
  if (shown === JSON.stringify(findings)) return;
  shown = JSON.stringify(findings);
  const [problems, notes] = [true, false].map((wanted) => findings.filter(([{ is_problem: isProblem }]) => isProblem === wanted));
  const count = ({ length }, noun) => `${length || "no"} ${noun}${length === 1 ? "" : "s"}`;
  byId("doctor").className = problems.length ? "alarming" : "";
  byId("doctor-title").textContent = `Doctor: ${count(problems, "problem")}`;
  byId("problems").replaceChildren(...problems.map(item));
  byId("notes").replaceChildren(...notes.map(item));
  byId("notes-title").textContent = count(notes, "note");
  byId("notes-section").hidden = !notes.length;
}

/** Keeps the last findings, but says that they are not current. */
export function showFailure(reason) {
  shown = undefined;
  byId("doctor").classList.add("stale");
  byId("doctor-title").textContent = `Doctor: no current result. ${reason}`;
}
