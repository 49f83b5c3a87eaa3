// Uses the dashboard at each URL of the arguments, through a proxy. .ci/checks/check-deployment.sh runs this file.

import assert from "node:assert/strict";
import { closeBrowser, inTab, press, refresh, sees } from "./support.js";

for (const url of process.argv.slice(2)) {
  await inTab({ url }, { ignoreHTTPSErrors: true }, async (page) => {
    const strays = [];
    const note = (asked) => /^(data:|$)/.test(asked.url()) || asked.url().replace(/^ws/, "http").startsWith(url) || strays.push(asked.url());
    page.on("request", note).on("websocket", note);
    await page.goto(url);
    await page.getByLabel("Token").fill(process.env.PLIMSOLL_TOKEN);
    await press(page, "Log in");
    await page.waitForURL(`${url}ui/`);
    await page.locator("html[data-listening]").waitFor();
    await page.keyboard.press("/");
    await page.getByRole("link", { name: "orders/eu", exact: true }).click();
    await sees(page, "h1", "orders/eu");
    await page.waitForLoadState();
    await refresh(page);
    await press(page, "Log out");
    await sees(page, "h1", "Log in");
    assert.deepEqual(strays, []);
  });
}
await closeBrowser();
