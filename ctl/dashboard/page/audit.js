// Who changed what: the nodes' audit logs, the latest change first.

import { make } from "./dom.js";
import { dateAndTime, plural } from "./words.js";

export function showAudit(list, { changes, missing }) {
  const row = ({ time_ms, author, change }) =>
    make("li", {}, make("time", {}, dateAndTime(time_ms / 1000)), " ", make("code", {}, change), ` by ${author}`);
  const [first, ...others] = missing;
  const gap = first && `Incomplete: ${first.node} ${first.reason}${others.length ? `; ${plural(others.length, "more node")} missing` : ""}.`;
  list.replaceChildren(...(gap ? [make("li", { class: "note" }, gap)] : []), ...changes.map(row).reverse());
}
