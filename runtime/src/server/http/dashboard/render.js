// Shared DOM and formatting helpers. User data is only ever inserted as text, never as markup.

export function element(name, text, className) {
  const node = document.createElement(name);
  node.textContent = text;
  if (className) node.className = className;
  return node;
}

/** A link to a topic or player. `encoded` is the percent-encoded name. */
export function link(text, kind, encoded, className) {
  return Object.assign(element("a", text, className), { href: `#${kind}=${encoded}` });
}

export function row(...cells) {
  const tr = document.createElement("tr");
  tr.append(...cells);
  return tr;
}

/** Replaces a table's rows only if they have changed, to preserve the selection and the focus. */
export function updateTable(id, rows) {
  const body = document.getElementById(id);
  const updated = document.createElement("tbody");
  updated.append(...(rows.length ? rows : [row(element("td", "none", "muted"))]));
  if (body.innerHTML === updated.innerHTML) return;
  const focused = body.contains(document.activeElement) ? document.activeElement.textContent : undefined;
  body.replaceChildren(...updated.children);
  [...body.querySelectorAll("a, button")].find((control) => control.textContent === focused)?.focus({ preventScroll: true });
}

const format = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });
export const number = (value) => format.format(value);
export const plural = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;

export const bytes = (count) => (count < 1 << 20 ? `${number(count / 1024)} KiB` : `${number(count / (1 << 20))} MiB`);

export function time(seconds) {
  const units = [[86400, "d"], [3600, "h"], [60, "min"], [1, "s"]];
  const [size, unit] = units.find(([size]) => seconds >= size) ?? [0.001, "ms"];
  return `${number(seconds / size)} ${unit}`;
}
