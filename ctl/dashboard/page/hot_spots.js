// The busiest or fullest slots, and hot keys.

import { colour } from "./colours.js";
import { make, prose } from "./dom.js";
import { hrefOf } from "./key_place.js";
import { percent, plural } from "./words.js";

export function showHotSpots(element, closer, selection) {
  const counted = closer.slots.some((each) => each.cpu_percent !== null);
  const parts = [
    ranked(
      counted ? "Busiest slots" : "Fullest slots",
      closer.slots,
      (each) => `slot ${each.slot}`,
      (each) => (counted ? `${percent(each.cpu_percent)} of a core` : plural(each.keys, "key")),
      (each) => (counted ? each.cpu_percent : each.keys),
      closer.slot_load === "no" ? `To measure the load of each slot: ctl cluster set-config${selection} cluster-slot-stats-enabled yes` : "",
    ),
    hotKeys(closer),
  ];
  element.replaceChildren(...parts);
}

// Ranks keys by the cost of their commands if the nodes can track it, or else by their LFU counters.
function hotKeys(closer) {
  const costly = closer.costly_keys.filter((each) => each.cpu_percent);
  if (costly.length)
    return ranked("Hot keys", costly, (each) => each.key, (each) => `${percent(each.cpu_percent)} of a core`, (each) => each.cpu_percent, "");
  const note = closer.hot_keys.length ? "" : "No keys are being used, or the nodes cannot track them.";
  return ranked("Hot keys", closer.hot_keys, (each) => each.key, (each) => `LFU ${each.frequency} of 255`, (each) => each.frequency, note);
}

export function ranked(title, rows, name, words, value, note) {
  if (!rows.length && !note) return "";
  const most = Math.max(1e-9, ...rows.map((row) => value(row) ?? 0));
  const items = rows.slice(0, 6).map((row) => {
    const label = make(row.link ? "a" : "span", { class: "name", title: name(row), href: row.link && hrefOf(row.link) }, name(row) || '""');
    const item = make("li", {}, label, make("span", {}, words(row)));
    item.style.setProperty("--share", `${(100 * (value(row) ?? 0)) / most}%`);
    item.style.setProperty("--shard", row.node ? colour(row.node) : "var(--soft)");
    return item;
  });
  return make("div", {}, make("h3", {}, title), make("ol", { class: "plain ranked" }, ...items), note ? make("p", { class: "note" }, ...prose(note)) : null);
}
