// Topics and their subscriptions.

import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";
import { Broker, closeBrowser, inTab, overflows, payloads, press, queuePage, sees, shot } from "./support.js";

describe("topics", () => {
  after(closeBrowser);
  let broker;
  before(async () => (broker = await Broker.start()));
  after(() => broker.stop());

  it("a topic shows each backlog, and neither it nor a subscription offers what the broker would refuse", async () => {
    const topic = "<b>orders";
    await broker.declare(topic, payloads(5), { topic: { retention_ms: 7_200_000 } });
    await broker.declare("billing", [], { subscription: { topic } });
    await broker.declare("chart", [], { subscription: { topic, when_behind: "skip" } });
    await broker.work("billing", 2, "worker", "ack");
    await inTab(broker, { viewport: { width: 360, height: 800 } }, async (page) => {
      await page.goto(queuePage("chart"));
      assert.equal(await page.locator("#send").count(), 0);
      await page.click("#topic a");
      await page.click("#purge summary");
      await page.locator("#purge").getByLabel("to confirm").fill(topic);
      await press(page, "Purge messages");
      await page.click("#send summary");
      await page.getByLabel("Payload").fill("new");
      await press(page, "Send");
      await sees(page, "#notice", "Message 6 was stored");
      assert.deepEqual(await overflows(page), []);
      await shot(page, "topic", { fullPage: true });
    });

    const page = await broker.shows(queuePage(topic), "numbers", /^Messages 4 First id 3 Age limit 2 h Size limit none/);
    assert.deepEqual(page.part("subscriptions").rows, ["billing 4 0 0 0 0", "chart 4 0 0 0 2"]);
    assert.doesNotMatch(page.text, /Pause|worker|Priority|max_attempts/);
    assert.doesNotMatch((await broker.page(page.part("next").link("3"))).text, /Why it waits|Delete/);
    const chart = await broker.shows(queuePage("chart"), "numbers", /Missed 2$/);
    assert.match(chart.part("explain").text, /Also missed/);
    await broker.shows("/ui/queues", "queues", /chart subscription of <b>orders.*orders topic with 4 messages fine –/);
    await broker.shows("/ui/", "attention", /missed chart/);
  });
});
