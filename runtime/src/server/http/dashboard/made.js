// Elements and words that the parts of the page share. What users stored only ever becomes the text of an element.

export function element(name, text, style) {
  const made = document.createElement(name);
  made.textContent = text;
  if (style) made.className = style;
  return made;
}

export function row(...cells) {
  const made = document.createElement("tr");
  made.append(...cells);
  return made;
}

const format = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });
export const number = (value) => format.format(value);

export const bytes = (count) => (count < 1 << 20 ? `${number(count / 1024)} KiB` : `${number(count / (1 << 20))} MiB`);

export function time(seconds) {
  const units = [[86400, "d"], [3600, "h"], [60, "min"], [1, "s"]];
  const [size, unit] = units.find(([size]) => seconds >= size) ?? [0.001, "ms"];
  return `${number(seconds / size)} ${unit}`;
}
