// node queue.mjs work URL: a BullMQ worker. node queue.mjs add URL NUMBER...: prints the results of these jobs.
import { Queue, QueueEvents, Worker } from "bullmq";

const [verb, url, ...numbers] = process.argv.slice(2);
const options = { connection: { url } };

if (verb === "work") {
  new Worker("doubling", async (job) => 2 * job.data, options).on("error", console.error);
} else {
  const queue = new Queue("doubling", options);
  const events = new QueueEvents("doubling", { ...options, lastEventId: "0" });
  const jobs = await queue.addBulk(numbers.map((number) => ({ name: "double", data: Number(number) })));
  console.log((await Promise.all(jobs.map((job) => job.waitUntilFinished(events)))).join(" "));
  process.exit(0);
}
