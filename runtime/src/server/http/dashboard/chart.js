// The chart of sessions over time. Its labels are HTML, so that they keep their size at any width.
import { element, number, time } from "./render.js";

const byId = (id) => document.getElementById(id);

/** The shortest time that the chart spans. */
const MIN_SECONDS = 60;

/** The next round number that is at least `value`. Its half is a whole number too. */
function roundUp(value) {
  const step = Math.max(2, 10 ** Math.floor(Math.log10(value)) / 5);
  return Math.max(2, Math.ceil(value / step) * step);
}

/** `samples` has pairs of an age in seconds and a count, oldest first. */
export function drawChart(samples) {
  const [[oldest]] = samples;
  const span = Math.max(oldest, MIN_SECONDS);
  const counts = samples.map(([, count]) => count);
  const peak = Math.max(...counts);
  const top = roundUp(peak);
  const x = (age) => 100 * (1 - age / span);
  const points = samples.map(([age, count]) => `${x(age)},${100 * (1 - count / top)}`).join(" ");
  byId("chart-line").setAttribute("points", points);
  byId("chart-area").setAttribute("points", `${x(oldest)},100 ${points} 100,100`);
  byId("chart-plot").setAttribute("aria-label", `Between ${number(Math.min(...counts))} and ${number(peak)} sessions in the last ${time(span)}`);
  byId("chart-counts").replaceChildren(...[top, top / 2, 0].map((count) => element("span", number(count))));
  byId("chart-times").replaceChildren(...[`${time(span)} ago`, `peak: ${number(peak)}`, "now"].map((text) => element("span", text)));
}
