// Changes that ctl has started on this machine, with their progress.

import { button, make } from "./dom.js";
import { count, left } from "./words.js";

// `ask` plans a wish; it is null on a read-only page.
export function showChanges(list, look, ask) {
  const items = look.changes.map((change) => {
    const word = change.unknown ? "state unknown" : change.working ? (change.rolling_back ? "being undone" : "in progress") : "interrupted";
    const text = [`${change.verb}, ${word}: ${change.title}`];
    if (change.slots) text.push(`${count(change.slots_done)} of ${count(change.slots)} slots`);
    if (change.left_s !== null) text.push(left(change.left_s));
    const bar = change.slots ? make("progress", { max: change.slots, value: change.slots_done, "aria-label": change.title }) : null;
    const item = make("li", { class: change.working ? "" : "warn" }, text.join(" · "), bar);
    if (ask && !change.working && !change.unknown) {
      const plan = (verb) => () => ask({ verb, values: { journal: change.journal } });
      item.append(button("Finish it", plan("resume")), " ", button("Undo it", plan("rollback")));
    }
    return item;
  });
  if (look.trouble) items.push(make("li", { class: "bad" }, look.trouble));
  // Buttons keep the focus while nothing changes.
  const signature = items.map((item, at) => look.changes[at]?.journal + item.textContent + item.querySelector("progress")?.value).join();
  if (list.dataset.signature !== signature) list.replaceChildren(...items);
  list.dataset.signature = signature;
}
