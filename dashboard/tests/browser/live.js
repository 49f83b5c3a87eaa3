// Pages that stay open.

import assert from "node:assert/strict";
import { rmSync, statfsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, describe, it } from "node:test";
import { Broker, closeBrowser, inTab, payloads, queuePage, refresh, sees, until } from "./support.js";

const DISK = process.env.SMALL_DISK;
const BANNER_MS = 2_000;

describe("open pages", () => {
  after(closeBrowser);
  it("a refresh keeps what the viewer does, and a broker that is gone is told", async (t) => {
    const broker = await Broker.start();
    t.after(() => broker.stop());
    await inTab(broker, { expected: /ERR_CONNECTION|ERR_EMPTY_RESPONSE|status of 503/ }, async (page) => {
      await page.goto("/ui/");
      await broker.declare("a", payloads(2));
      await broker.declare("b", payloads(1));
      await page.locator("#welcome").waitFor({ state: "hidden" });

      await page.goto("/ui/queues?sort=ready");
      await page.getByRole("link", { name: "b", exact: true }).focus();
      await broker.publish("b", payloads(5));
      await page.locator("tbody tr:first-child[data-key=b]").waitFor();
      assert.equal(await page.evaluate(() => document.activeElement.textContent), "b");

      await page.goto(queuePage("a"));
      await page.click("#send summary");
      await page.getByLabel("Payload").fill("half a tho");
      await broker.publish("a", payloads(40));
      await sees(page, "#numbers div:first-child", "42");
      await page.keyboard.type("ught");
      assert.equal(await page.getByLabel("Payload").inputValue(), "half a thought");
      await page.locator("#numbers dt").first().selectText();
      await refresh(page);
      assert.equal(await page.evaluate(() => getSelection().toString()), "Ready");
      await sees(page, "#chart-ready .legend", "42");

      await broker.stop();
      await sees(page, ".stale #stale", "The broker cannot be reached. The numbers are stale");
      await sees(page, "#status", "stale");
    });
  });

  it("a filled disk turns the banner within 2 s", { skip: !DISK && "no small disk" }, async (t) => {
    const broker = await Broker.start(join(DISK, "data"));
    t.after(() => broker.stop());
    await broker.declare("hoard", [{ payload: "x".repeat(200_000) }]);
    await inTab(broker, {}, async (page) => {
      const ballast = join(DISK, "ballast");
      const icon = () => page.getAttribute("link[rel=icon]", "href");
      const isOk = async () => (await page.getAttribute("#banner", "data-level")) === "ok";
      await page.goto("/ui/");
      await page.locator("html[data-listening]").waitFor();
      const calm = await icon();
      const times = [];
      // A loaded machine can hold up one try. A page that is too slow is slow each time.
      while (times.length < 3 && !times.some((ms) => ms < BANNER_MS)) {
        rmSync(ballast, { force: true });
        await until("the level is ok", isOk);
        const { bavail, bsize } = statfsSync(DISK);
        writeFileSync(ballast, Buffer.alloc((bavail - 16) * bsize));
        const filled = performance.now();
        await until("the banner turns", async () => !(await isOk()));
        times.push(Math.round(performance.now() - filled));
      }
      t.diagnostic(`the banner turned after ${times.join(" ms, ")} ms`);
      assert.ok(Math.min(...times) < BANNER_MS);
      await sees(page, "#banner", /Publishes are (refused|slowed).*Most space: hoard/);
      assert.match(await page.title(), /^\(\d+\) Plimsoll$/);
      assert.notEqual(await icon(), calm);
      await page.goto("/ui/audit");
      await sees(page, "#banner", /Publishes are (refused|slowed)/);
    });
  });
});
