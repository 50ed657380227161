// The nodes in a ring, with a line for each link.

/** Above this many nodes, only broken links are drawn and only unhealthy nodes are labelled. */
const MAX_DETAILED_NODES = 24;

/** The height of a label, and its maximum vertical distance from the centre. */
const [LABEL_HEIGHT, MAX_LABEL_Y] = [5.5, 42];

function svgElement(name, attributes, text = "") {
  const element = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [attribute, value] of Object.entries(attributes)) element.setAttribute(attribute, value);
  element.textContent = text;
  return element;
}

/** The labels on one side of the ring, each beside its dot, moved apart where they would overlap. */
function labels(points, side) {
  const shown = points.toSorted((a, b) => a.y - b.y).slice(0, (2 * MAX_LABEL_Y) / LABEL_HEIGHT);
  let above = -Infinity;
  return shown.map(({ name, isUp, y }, index) => {
    above = Math.min(Math.max(y * 1.04, above + LABEL_HEIGHT), MAX_LABEL_Y - (shown.length - 1 - index) * LABEL_HEIGHT);
    const position = { x: side * Math.sqrt(45 ** 2 - Math.max(0, Math.abs(above) - 1) ** 2), y: above + 1.7 };
    // Keep the end of a long name, which is what distinguishes it.
    return svgElement("text", { ...position, "text-anchor": side < 0 ? "end" : "start", class: isUp ? "" : "bad" }, name.length > 14 ? `…${name.slice(-13)}` : name);
  });
}

/** Each node has a `name`, `isUp` and `hasResponded`. `isBroken(a, b)` checks the link between two named nodes. */
export function drawRing(svg, nodes, isBroken) {
  const isCompact = nodes.length > MAX_DETAILED_NODES;
  const points = nodes.map((node, index) => {
    const angle = (2 * Math.PI * index) / nodes.length - Math.PI / 2;
    return { ...node, x: 40 * Math.cos(angle), y: 40 * Math.sin(angle) };
  });
  // All links of an unreachable node are broken, which its dot already shows.
  const linked = points.filter(({ isUp, hasResponded }) => isUp || hasResponded);
  const lines = linked.flatMap((a, index) => linked.slice(index + 1).flatMap((b) => {
    const broken = isBroken(a.name, b.name);
    return isCompact && !broken ? [] : [svgElement("line", { x1: a.x, y1: a.y, x2: b.x, y2: b.y, class: broken ? "bad" : "" })];
  }));
  const dots = points.map(({ isUp, x, y }) => svgElement("circle", { cx: x, cy: y, r: isCompact ? (isUp ? 1.2 : 2.2) : 3, class: isUp ? "" : "bad" }));
  const named = points.filter(({ isUp }) => !isUp || !isCompact);
  svg.setAttribute("viewBox", "-85 -46 170 92");
  svg.replaceChildren(...lines, ...dots, ...labels(named.filter(({ x }) => x < -1), -1), ...labels(named.filter(({ x }) => x >= -1), 1));
}
