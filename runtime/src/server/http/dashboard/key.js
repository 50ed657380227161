// What the nodes have under a key. Nodes that have the same stand together.
import { element, number, row, time } from "./made.js";

/** Two nodes have the same when these are equal. Of much, each node shows other items. */
function content({ kind, home, count, items }) {
  const shown = items.map((item) => JSON.stringify(item));
  return JSON.stringify([kind, home, count, count > items.length ? [] : kind === "list" ? shown : shown.sort()]);
}

function heading(nodes, found) {
  const names = nodes.map(([name, { expires_in_seconds: left }]) => (left === null ? name : `${name} (expires in ${time(left)})`));
  const home = found.home ? ` Its home is ${found.home}.` : "";
  return element("h3", `${names.join(", ")}: a ${found.kind} of ${number(found.count)}.${home}`);
}

function table({ items }) {
  const made = document.createElement("table");
  made.append(...items.map(({ field, value, owners }) => row(
    ...(field === undefined ? [] : [element("td", field, "text")]),
    element("td", value, "text"),
    element("td", owners.length ? `leaves with ${owners.join(", ")}` : "stays", "faint"),
  )));
  return made;
}

export function showFound(place, told) {
  const groups = new Map();
  const others = [];
  for (const [name, { answer, error }] of Object.entries(told)) {
    if (answer) {
      const same = content(answer);
      groups.set(same, [...(groups.get(same) ?? []), [name, answer]]);
    } else {
      others.push(element("p", error === undefined ? `${name} has no such key.` : `${name}: ${error}`, "faint"));
    }
  }
  const found = [...groups.values()].flatMap((nodes) => {
    const [, first] = nodes[0];
    const left = first.count - first.items.length;
    return [heading(nodes, first), table(first), ...(left > 0 ? [element("p", `${number(left)} more are not shown.`, "faint")] : [])];
  });
  place.replaceChildren(...found, ...others);
}
