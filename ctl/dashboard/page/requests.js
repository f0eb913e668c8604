// Requests to ctl. A failure is a result too, with an `error` and perhaps a `hint`.

import { make, note } from "./dom.js";

export async function post(path, body, signal) {
  try {
    const headers = { "Content-Type": "application/json" };
    const reply = await fetch(path, { method: "POST", headers, body: JSON.stringify(body), signal });
    const isJson = reply.headers.get("Content-Type") === "application/json";
    return isJson ? await reply.json() : { error: await reply.text() };
  } catch (error) {
    return { error: "ctl does not answer", hint: String(error) };
  }
}

export function failed({ error, hint }) {
  return [make("p", { class: "bad" }, error), ...(hint ? [note(hint)] : [])];
}
