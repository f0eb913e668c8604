// Requests to ctl. A failure is a result too, with an `error` and perhaps a `hint`.

import { make, note, prose } from "./dom.js";

export const NO_ANSWER = "The dashboard does not answer";
const PATIENCE_MS = 120_000;
let pending = new AbortController();

export function abandonRequests() {
  pending.abort();
  pending = new AbortController();
}

export async function post(path, body, ...signals) {
  try {
    const headers = { "Content-Type": "application/json" };
    const signal = AbortSignal.any([pending.signal, AbortSignal.timeout(PATIENCE_MS), ...signals]);
    const reply = await fetch(path, { method: "POST", headers, body: JSON.stringify(body), signal });
    const isJson = reply.headers.get("Content-Type") === "application/json";
    return isJson ? await reply.json() : { error: await reply.text() };
  } catch {
    return { error: `${NO_ANSWER}.`, hint: path.endsWith("/run") ? "The change may run all the same." : null };
  }
}

export function failed({ error, hint }) {
  return [make("p", { class: "bad" }, ...prose(error)), ...(hint ? [note(...prose(hint))] : [])];
}
