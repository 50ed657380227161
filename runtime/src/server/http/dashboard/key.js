// Key lookup: each node's copy of a key. Nodes with identical copies are grouped.
import { element, number, row, time } from "./render.js";

/** Equal for identical copies. Truncated items are ignored, because each node returns a different subset. */
function fingerprint({ kind, count, items }) {
  const serialized = items.map((item) => JSON.stringify(item));
  return JSON.stringify([kind, count, count > items.length ? [] : kind === "list" ? serialized : serialized.sort()]);
}

function heading(nodes, copy) {
  const names = nodes.map(([name, { expires_in_seconds: ttl }]) => (ttl === null ? name : `${name} (expires in ${time(ttl)})`));
  return element("h3", `${names.join(", ")}: a ${copy.kind} of ${number(copy.count)}.`);
}

function table({ items }) {
  const result = document.createElement("table");
  result.append(...items.map(({ field, value, owners }) => row(
    ...(field === undefined ? [] : [element("td", field, "text")]),
    element("td", value, "text"),
    element("td", owners.length ? `owned by ${owners.join(", ")}` : "shared", "muted"),
  )));
  return result;
}

export function showResults(container, responses) {
  const groups = new Map();
  const others = [];
  for (const [name, { answer, error }] of Object.entries(responses)) {
    if (answer) {
      const id = fingerprint(answer);
      groups.set(id, [...(groups.get(id) ?? []), [name, answer]]);
    } else {
      others.push(element("p", error === undefined ? `${name} has no such key.` : `${name}: ${error}`, "muted"));
    }
  }
  const sections = [...groups.values()].flatMap((nodes) => {
    const [, first] = nodes[0];
    const omitted = first.count - first.items.length;
    return [heading(nodes, first), table(first), ...(omitted > 0 ? [element("p", `${number(omitted)} more are not shown.`, "muted")] : [])];
  });
  container.replaceChildren(...sections, ...others);
}
