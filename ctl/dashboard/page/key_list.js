// The search form and its results. ctl does a little work per request, so a long search can be followed and stopped.

import { button, byId, make, note, onSubmit, set } from "./dom.js";
import { TYPES, aside, badge, nameOf, ttl } from "./key_parts.js";
import { go, hrefOf } from "./key_place.js";
import { failed, post } from "./requests.js";
import { bytes, count, plural } from "./words.js";

const PAGE = 100;
const ROWS_MAX = 1000; // then the next page replaces the list
const order = new Intl.Collator("en", { numeric: true });

export class KeyList {
  constructor() {
    [this.fields, this.names, this.alert] = [byId("key-search").elements, byId("key-names"), byId("key-missing")];
    [this.databases, this.rows, this.running] = [{}, new Map(), null];
    this.summary = make("p", { class: "note", role: "status" });
    this.progress = make("progress", { "aria-label": "Keys examined" });
    this.button = button("Stop", () => (this.running ? this.stop() : this.more()));
    byId("key-status").append(this.progress, this.summary, this.button);
    const { db, pattern, type } = this.fields;
    type.append(new Option("all", ""), ...[...TYPES].map(([value, { name }]) => new Option(name, value)));
    const submit = () => {
      this.searched = null;
      const search = { db: db.value, pattern: pattern.value, type: type.value };
      go(search, () => this.show(search));
    };
    onSubmit(byId("key-search"), submit);
    for (const select of [db, type]) select.addEventListener("change", submit);
  }

  show({ db, pattern, type, key }) {
    this.selected = key;
    for (const [name, row] of this.rows) row.firstChild.setAttribute("aria-current", name === key);
    this.search = { db, pattern, type };
    if (this.searched === hrefOf(this.search)) return;
    this.searched = hrefOf(this.search);
    [this.cursor, this.examined, this.seen] = ["", 0, new Set()];
    [this.fields.pattern.value, this.fields.type.value] = [pattern, type];
    this.alert.replaceChildren();
    this.showDatabases();
    this.clear();
    this.more();
  }

  clear() {
    this.rows.clear();
    this.names.replaceChildren();
  }

  stop() {
    if (!this.running) return;
    this.running.abort();
    this.running = null;
    this.showStatus("Continue");
  }

  async more() {
    this.running?.abort();
    const { signal } = (this.running = new AbortController());
    if (this.names.children.length >= ROWS_MAX) this.clear();
    const wanted = this.seen.size + PAGE;
    const added = [];
    let page;
    do {
      this.showStatus("Stop");
      page = await post("keys/scan", { ...this.search, cursor: this.cursor }, signal);
      if (signal.aborted) return;
      this.hasFailed = Boolean(page.error || page.stalled);
      if (page.error) this.alert.replaceChildren(...failed(page));
      else this.add(page, added);
    } while (page.cursor && !page.stalled && this.seen.size < wanted);
    this.running = null;
    this.showStatus(page.error || page.stalled ? "Try again" : this.names.children.length >= ROWS_MAX ? "Next keys" : "More keys");
  }

  // `added` has the rows since the user last asked for more. They are kept sorted, below the earlier ones.
  add({ keys, cursor, examined, missing, databases }, added) {
    [this.cursor, this.examined, this.databases] = [cursor, this.examined + examined, databases];
    this.showDatabases();
    const title = missing.length ? [make("p", { class: "bad" }, "This list is incomplete. These slots cannot be read:")] : [];
    this.alert.replaceChildren(...title, ...missing.map((each) => note(each)));
    for (const key of keys) {
      // SCAN may repeat a key. Truncated names cannot be compared.
      const identity = key.truncated ? key : key.name;
      if (this.seen.has(identity)) continue;
      this.seen.add(identity);
      const row = make("li", {}, this.link(key));
      const at = added.findLastIndex(({ name }) => order.compare(name, key.name) <= 0) + 1;
      this.names.insertBefore(row, added.slice(at).find((each) => each.row.isConnected)?.row ?? null);
      added.splice(at, 0, { name: key.name, row });
      this.rows.set(identity, row);
    }
  }

  link({ name, name_bytes, truncated, type, ttl_ms }) {
    if (truncated) return make("div", {}, nameOf(name), aside(`a name of ${bytes(name_bytes)}: too long to open`));
    const attributes = { href: hrefOf({ ...this.search, key: name }), "aria-current": String(name === this.selected) };
    return make("a", attributes, badge(type), nameOf(name), ttl_ms > 0 ? aside(ttl(ttl_ms)) : null);
  }

  // Brings a row up to date with what the key's view has read.
  update(name, { type, ttl_ms }) {
    const row = this.rows.get(name);
    if (!row) return;
    if (type !== "none") return row.firstChild.replaceChildren(...this.link({ name, type, ttl_ms }).childNodes);
    row.remove();
    this.rows.delete(name);
    this.seen.delete(name);
    this.showStatus(this.button.textContent);
  }

  showDatabases() {
    const all = Object.entries({ 0: 0, [this.search.db]: 0, ...this.databases });
    const options = all.map(([db, keys]) => new Option(keys ? `${db} · ${plural(keys, "key")}` : db, db));
    if (this.fields.db.textContent !== options.map((each) => each.text).join("")) this.fields.db.replaceChildren(...options);
    set(this.fields.db, { value: this.search.db });
  }

  showStatus(action) {
    const { db, pattern, type } = this.search;
    const [total, done] = [this.databases[db] ?? 0, this.cursor === null];
    const share = Math.min(0.99, this.examined / (total || 1));
    set(this.progress, { hidden: !this.running, value: share });
    set(this.button, { hidden: done, textContent: action });
    const searched = (pattern || type) && total ? `; searched about ${Math.floor(share * 100)} % of ${count(total)}` : "";
    if (!done) this.summary.replaceChildren(`${plural(this.seen.size, "key")} so far${searched}.`);
    else if (this.seen.size) this.summary.replaceChildren(`${plural(this.seen.size, "key")} in all.`);
    else this.summary.replaceChildren(pattern || type ? "No key matches." : "This database is empty.", ...this.suggestions());
  }

  suggestions() {
    const { db, pattern } = this.search;
    const others = Object.keys(this.databases).filter((each) => each !== db).map((each) => [`database ${each}`, { db: each }]);
    if (/^[^*?[]+$/.test(pattern)) others.unshift([`*${pattern}*`, { pattern: `*${pattern}*` }]);
    return others.flatMap(([text, change], at) => [at ? ", " : " Try ", make("a", { href: hrefOf({ ...this.search, ...change }) }, text)]);
  }
}
