// One colour for each shard, lighter for its replicas. The shard keeps it when a replica takes over.
// Also reads the named colours of page.css.

const FIRST = [210, 28, 150, 275, 50, 185, 335, 95, 240, 5, 120, 300];
const dark = matchMedia("(prefers-color-scheme: dark)");
const numbers = new Map();
const replicas = new Set();
const inks = new Map();
let next = 0;

export function learn(nodes) {
  for (const node of nodes) {
    if (node.role === "primary" && !numbers.has(node.id)) numbers.set(node.id, next++);
    if (node.role === "primary") replicas.delete(node.id);
    else replicas.add(node.id);
  }
  for (const node of nodes) {
    if (node.role !== "primary" && numbers.has(node.primary_id)) numbers.set(node.id, numbers.get(node.primary_id));
  }
}

export function colour(id) {
  const number = numbers.get(id);
  if (number === undefined) return dark.matches ? "#4a5560" : "#b8c0c8";
  const round = Math.floor(number / FIRST.length);
  const hue = (FIRST[number % FIRST.length] + round * 13) % 360;
  const paler = replicas.has(id) ? (dark.matches ? -20 : 22) : 0;
  const lightness = (dark.matches ? 62 : 46) + (round % 3) * (dark.matches ? -9 : 9) + paler;
  return `hsl(${hue} ${dark.matches ? 55 : 62}% ${lightness}%)`;
}

// Reading a computed style forces a style recalculation, so each colour is cached.
export function ink(name) {
  if (!inks.has(name)) inks.set(name, getComputedStyle(document.body).getPropertyValue(`--${name}`));
  return inks.get(name);
}

export function onOtherColours(draw) {
  dark.addEventListener("change", draw);
}

onOtherColours(() => inks.clear());
