// Formats figures as ctl does on a terminal.

// 1, 2 or 5 times a power of ten, not below the value.
export function niceNumber(value) {
  if (!(value > 0)) return 1;
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].map((step) => step * power).find((each) => each >= value);
}

// A power of ten above the value.
export const nextPower = (value) => 10 ** Math.max(1, Math.ceil(Math.log10(value || 1)));

// Like niceNumber, in the unit that the size is shown in.
export function niceSize(value) {
  const unit = 1024 ** Math.max(0, Math.floor(Math.log(value || 1) / Math.log(1024)));
  return niceNumber(value / unit) * unit;
}

const numbers = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });

export const count = (value) => (value === null || value === undefined ? "" : numbers.format(value));

export const plural = (value, noun) => `${count(value)} ${value === 1 ? noun : noun.endsWith("ry") ? `${noun.slice(0, -1)}ies` : `${noun}s`}`;

export function bytes(value) {
  if (value === null || value === undefined) return "";
  let size = value;
  let unit = "B";
  for (unit of ["B", "K", "M", "G"]) {
    if (size < 1000 || unit === "G") break;
    size /= 1024;
  }
  return `${size >= 100 || unit === "B" ? size.toFixed(0) : size.toFixed(1)}${unit}`;
}

export const clock = (atS) => new Date(atS * 1000).toLocaleTimeString("en-GB");

export const dateAndTime = (atS) => `${new Date(atS * 1000).toLocaleDateString("en-GB", { day: "numeric", month: "short" })} ${clock(atS)}`;

export function micros(value) {
  if (value === null || value === undefined) return "";
  const [unit, size] = value < 1000 ? ["µs", value] : value < 1e6 ? ["ms", value / 1000] : ["s", value / 1e6];
  return `${size < 9.95 ? size.toFixed(1) : size.toFixed(0)} ${unit}`;
}

export const percent = (value) => (value === null || value === undefined ? "" : `${value >= 99.95 || value < 0.05 ? value.toFixed(0) : value.toFixed(1)} %`);

export function millis(value) {
  return value < 1000 ? `${Math.round(value)} ms` : `${(value / 1000).toFixed(1)} s`;
}

// In the largest unit that fits twice.
export function span(seconds) {
  const [size, unit] = [[86400, "days"], [3600, "h"], [60, "min"]].find(([each]) => seconds >= 2 * each) ?? [1, "s"];
  return `${count(Math.max(0, Math.floor(seconds / size)))} ${unit}`;
}

export function left(seconds) {
  if (seconds === null) return "";
  return seconds < 90 ? `${Math.ceil(seconds)} s left` : `${Math.round(seconds / 60)} min left`;
}
