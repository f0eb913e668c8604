// The Keys tab: shows the list and the key that the URL names.

import { byId } from "./dom.js";
import { KeyList } from "./key_list.js";
import { currentPlace, isBrowsing } from "./key_place.js";
import { KeyView } from "./key_view.js";

export class KeyBrowser {
  constructor() {
    this.list = new KeyList();
    this.view = new KeyView(byId("key"), this.list);
    addEventListener("hashchange", () => this.route());
    this.route();
  }

  allow(showValues, allowChanges) {
    if (this.enabled === showValues) return; // the event stream has reconnected
    [this.enabled, this.view.editable] = [showValues, allowChanges];
    byId("keys-off").hidden = showValues;
    byId("key-list").hidden = byId("key").hidden = !showValues;
    this.route();
  }

  // Repeats what has failed while the dashboard or the cluster did not answer.
  recover() {
    if (this.list.hasFailed) this.list.more();
    if (this.view.hasFailed) this.view.load();
  }

  route() {
    const browsing = isBrowsing();
    if (browsing && byId("keys").hidden) scrollTo(0, 0);
    for (const [name, shown] of [["cluster", !browsing], ["keys", browsing]]) {
      byId(name).hidden = !shown;
      byId(`${name}-tab`).setAttribute("aria-current", shown);
    }
    byId("key-edit").close();
    if (!browsing) {
      this.list.stop();
    } else if (this.enabled) {
      const place = currentPlace();
      byId("keys-tab").href = location.hash;
      byId("keys").classList.toggle("with-key", place.key !== null);
      this.list.show(place);
      this.view.show(place);
    }
  }
}
