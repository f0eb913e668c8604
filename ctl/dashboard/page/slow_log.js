// The latest entries of the slow logs of all nodes.

import { make } from "./dom.js";
import { micros, span } from "./words.js";

export function showSlowLog(element, entries) {
  const row = (each) =>
    make("li", {}, make("time", {}, `${span(each.age_s)} ago`), " ", make("code", {}, each.command), ` took ${micros(each.took_us)} on ${each.address}`);
  element.replaceChildren(...entries.map(row));
}
