// Builds elements from data. Untrusted names (keys, users, nodes) always become text, never markup.

export const byId = (id) => document.getElementById(id);

export function make(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== null && value !== undefined && value !== false) element.setAttribute(name, value);
  }
  element.append(...children.filter((child) => child !== null && child !== undefined));
  return element;
}

// Sets only the properties that differ: even assigning the same value would trigger a layout.
export function set(element, properties) {
  for (const name in properties) if (element[name] !== properties[name]) element[name] = properties[name];
}

// Puts the children in this order. Children already in place are not touched, so they stay open and keep the focus.
export function arrange(parent, children) {
  const wanted = new Set(children);
  for (const child of [...parent.children]) if (!wanted.has(child)) child.remove();
  children.forEach((child, at) => {
    if (parent.children[at] !== child) parent.insertBefore(child, parent.children[at] ?? null);
  });
}

export function button(text, press, attributes = {}) {
  const element = make("button", { type: "button", ...attributes }, text);
  element.addEventListener("click", press);
  return element;
}

// A button that acts on the cluster. It may appear under the pointer, so it ignores the rest of a double click.
export const answerButton = (text, press, attributes) => button(text, (event) => event.detail > 1 || press(), attributes);

// Text that a click copies.
export function copyable(text) {
  const element = make("button", { type: "button", class: "copy", title: "Copy" }, text);
  element.addEventListener("click", async () => {
    try {
      await navigator.clipboard.writeText(text);
      element.dataset.done = "copied";
    } catch {
      getSelection().selectAllChildren(element);
    }
    setTimeout(() => delete element.dataset.done, 1500);
  });
  return element;
}

// A message of ctl, with its commands ready to copy. They are between backticks, or else end with their clause.
export function prose(text) {
  const parts = text.split(text.includes("`") ? "`" : /(ctl (?:cluster|shell) .*?)(?=[,;.] |\)| \(| \w+ it\b|$)/);
  return parts.map((part, index) => (index % 2 ? copyable(part) : part));
}

export const note = (...children) => make("p", { class: "note" }, ...children);

export function onSubmit(form, submit) {
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    submit();
  });
  return form;
}
