// The latest entries of the slow logs of all nodes.

import { make } from "./dom.js";
import { dateAndTime, micros } from "./words.js";

export function showSlowLog(element, entries, readAtS) {
  const row = (each) =>
    make("li", {}, make("time", {}, dateAndTime(readAtS - each.age_s)), " ", make("code", {}, each.command), ` took ${micros(each.took_us)} on ${each.address}`);
  element.replaceChildren(...entries.map(row));
}
