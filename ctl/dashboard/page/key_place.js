// The key browser's state lives in the URL's fragment, so Back, Reload and links work.
// `db`, `pattern` and `type` are the search; `key`, `at` and `match` are the page of a value.

const DEFAULTS = { db: "0", pattern: "", type: "", key: null, at: "", match: "" }; // a key's name may be empty

export const isBrowsing = () => /^#keys(\?|$)/.test(location.hash);

export function currentPlace() {
  const given = new URLSearchParams(location.hash.slice("#keys".length));
  return Object.fromEntries(Object.entries(DEFAULTS).map(([name, value]) => [name, given.get(name) ?? value]));
}

export function hrefOf(place) {
  const given = Object.entries(place).filter(([name, value]) => value !== null && String(value) !== DEFAULTS[name]);
  return given.length ? `#keys?${new URLSearchParams(given)}` : "#keys";
}

// Calls `reload` if that is the current place already.
export function go(place, reload) {
  if (hrefOf({ ...DEFAULTS, ...place }) === hrefOf(currentPlace())) reload();
  else location.hash = hrefOf(place);
}
