// The nodes in a ring, with a line for each link.

/** From here on only what is wrong has a line, and only such nodes a name. */
const MANY = 24;

/** The height of a name, and how far from the middle names may stand. */
const [LINE, EDGE] = [5.5, 42];

function shape(name, attributes, text = "") {
  const made = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [attribute, value] of Object.entries(attributes)) made.setAttribute(attribute, value);
  made.textContent = text;
  return made;
}

/** The names of one side of the ring, each beside its dot, and moved apart where they would overlap. */
function names(places, side) {
  const shown = places.toSorted((a, b) => a.y - b.y).slice(0, (2 * EDGE) / LINE);
  let above = -Infinity;
  return shown.map(({ name, isUp, y }, index) => {
    above = Math.min(Math.max(y * 1.04, above + LINE), EDGE - (shown.length - 1 - index) * LINE);
    const place = { x: side * Math.sqrt(45 ** 2 - Math.max(0, Math.abs(above) - 1) ** 2), y: above + 1.7 };
    // Of a long name the end tells it from others.
    return shape("text", { ...place, "text-anchor": side < 0 ? "end" : "start", class: isUp ? "" : "bad" }, name.length > 14 ? `…${name.slice(-13)}` : name);
  });
}

/** `nodes` are names with whether each is well and has answered; `isBroken` says it of the link between two. */
export function drawRing(svg, nodes, isBroken) {
  const isMany = nodes.length > MANY;
  const places = nodes.map((node, index) => {
    const angle = (2 * Math.PI * index) / nodes.length - Math.PI / 2;
    return { ...node, x: 40 * Math.cos(angle), y: 40 * Math.sin(angle) };
  });
  // All links of a node that is lost are broken: its dot says that.
  const linked = places.filter(({ isUp, isHeard }) => isUp || isHeard);
  const lines = linked.flatMap((a, index) => linked.slice(index + 1).flatMap((b) => {
    const broken = isBroken(a.name, b.name);
    return isMany && !broken ? [] : [shape("line", { x1: a.x, y1: a.y, x2: b.x, y2: b.y, class: broken ? "bad" : "" })];
  }));
  const dots = places.map(({ isUp, x, y }) => shape("circle", { cx: x, cy: y, r: isMany ? (isUp ? 1.2 : 2.2) : 3, class: isUp ? "" : "bad" }));
  const named = places.filter(({ isUp }) => !isUp || !isMany);
  svg.setAttribute("viewBox", "-85 -46 170 92");
  svg.replaceChildren(...lines, ...dots, ...names(named.filter(({ x }) => x < -1), -1), ...names(named.filter(({ x }) => x >= -1), 1));
}
