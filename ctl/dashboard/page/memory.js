// Where the memory is: the biggest keys and the largest prefixes among the sampled keys.

import { make, prose } from "./dom.js";
import { ranked } from "./hot_spots.js";
import { bytes, count, plural } from "./words.js";

export function showMemory(element, closer, selection) {
  const size = (each) => each.bytes;
  const words = (each) => bytes(each.bytes);
  const note = closer.all_keys_sampled
    ? `${plural(closer.sampled_keys, "key")}, all scanned.`
    : `Partial: ${count(closer.sampled_keys)} of ${plural(closer.total_keys, "key")}. To scan all: ctl cluster memory${selection}`;
  element.replaceChildren(
    ranked("Big keys", closer.big_keys, (each) => each.key, words, size, ""),
    ranked("Prefixes", closer.prefixes, (each) => each.prefix, words, size, ""),
    make("p", { class: "note" }, ...prose(note)),
  );
}
