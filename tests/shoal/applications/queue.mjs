// node queue.mjs work URL: a BullMQ worker. node queue.mjs add URL NUMBER...: prints the results of these jobs.
// node queue.mjs serve URL: answers each line "add NUMBER", "result NUMBER" or "failure NUMBER" with a line.
import { createInterface } from "node:readline";
import { Queue, QueueEvents, Worker } from "bullmq";

const [verb, url, ...numbers] = process.argv.slice(2);
const options = { connection: { url, socketTimeout: 20_000 } }; // as docs/proxy.md says

if (verb === "work") {
  new Worker("doubling", async (job) => 2 * job.data, options).on("error", console.error);
} else if (verb === "serve") {
  const queue = new Queue("doubling", options).on("error", console.error);
  const requests = {
    add: async (number) => (await queue.add("double", Number(number), { jobId: `n${number}` })).id,
    result: async (number) => (await queue.getJob(`n${number}`))?.returnvalue,
    failure: async (number) => (await queue.getJob(`n${number}`))?.failedReason,
  };
  for await (const line of createInterface({ input: process.stdin })) {
    const [request, number] = line.split(" ");
    console.log(await requests[request](number).catch((error) => `error ${error.message}`));
  }
} else {
  const queue = new Queue("doubling", options);
  const events = new QueueEvents("doubling", { ...options, lastEventId: "0" });
  const jobs = await queue.addBulk(numbers.map((number) => ({ name: "double", data: Number(number) })));
  console.log((await Promise.all(jobs.map((job) => job.waitUntilFinished(events)))).join(" "));
  process.exit(0);
}
