// Starts brokers and Chromium.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { delimiter, join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { chromium } from "playwright-core";

// Only a test that fails waits this long.
const PATIENCE_MS = 30_000;

/** Waits until `check` returns something true. */
export async function until(what, check) {
  for (const end = Date.now() + PATIENCE_MS; !(await check()); await sleep(25)) {
    assert.ok(Date.now() < end, `waited in vain until ${what}`);
  }
}

/** Saves a screenshot to the directory PLIMSOLL_SHOTS, if that is set. */
export async function shot(page, name) {
  if (process.env.PLIMSOLL_SHOTS) await page.screenshot({ path: join(process.env.PLIMSOLL_SHOTS, `${name}.png`) });
}

export const queuePage = (name) => `/ui/queue?name=${encodeURIComponent(name)}`;

export class Broker {
  token;

  /** Starts the program that PLIMSOLL names, with its data in `data` or in a directory of its own. */
  static async start(data) {
    const broker = new Broker();
    broker.scratch = mkdtempSync(join(tmpdir(), "plimsoll-"));
    const args = ["serve", "--data", data ?? join(broker.scratch, "data"), "--listen", "127.0.0.1:0"];
    broker.child = spawn(process.env.PLIMSOLL, args, { stdio: ["ignore", "pipe", "pipe"] });
    broker.ended = once(broker.child, "exit");
    let log = "";
    broker.child.stderr.on("data", (text) => (log += text));
    for await (const line of createInterface(broker.child.stdout)) {
      broker.url = line.match(/http:\/\/127\.0\.0\.1:\d+/)?.[0];
      if (broker.url) break;
    }
    assert.ok(broker.url, `the broker did not start: ${log}`);
    broker.child.stdout.resume();
    return broker;
  }

  async stop() {
    this.child.kill();
    await this.ended;
    rmSync(this.scratch, { recursive: true, force: true });
  }

  async api(method, path, body, type = "application/json") {
    const headers = { "Content-Type": type, ...(this.token && { Authorization: `Bearer ${this.token}` }) };
    const text = typeof body === "string" ? body : JSON.stringify(body);
    const response = await fetch(`${this.url}/api/v1${path}`, { method, headers, body: text });
    const said = await response.json();
    assert.ok(response.ok, `${method} ${path}: ${said.message}`);
    return said;
  }

  queue(method, name, rest = "", body = undefined, type = undefined) {
    return this.api(method, `/queue/${encodeURIComponent(name)}${rest}`, body, type);
  }

  publish(name, messages) {
    const lines = messages.map((message) => JSON.stringify(message)).join("\n");
    return this.queue("POST", name, "/messages", lines, "application/x-ndjson");
  }

  async declare(name, messages = [], settings = {}) {
    await this.queue("PUT", name, "", settings);
    if (messages.length > 0) await this.publish(name, messages);
  }

  /** Rejects the next message once for each error. */
  async reject(name, errors, consumer = "worker") {
    for (const error of errors) {
      const { messages } = await this.queue("POST", name, "/receive", { consumer, wait_ms: PATIENCE_MS });
      await this.queue("POST", name, "/reject", { receipt: messages[0].receipt, error, trace: `${error}\n  at work()` });
    }
  }

  schedule(method, queue, name, body = undefined) {
    return this.api(method, `/queue/${encodeURIComponent(queue)}/schedules/${encodeURIComponent(name)}`, body);
  }

  async counts(name) {
    return (await this.queue("GET", name)).messages;
  }
}

export const payloads = (count) => Array.from({ length: count }, (_, at) => ({ payload: `job ${at}` }));

let browser;

function launch() {
  const places = process.env.PATH.split(delimiter).map((directory) => join(directory, "chromium"));
  const executablePath = process.env.CHROMIUM ?? places.find(existsSync);
  assert.ok(executablePath, "chromium is not on PATH, and CHROMIUM does not name it");
  return chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic"] });
}

export async function closeBrowser() {
  await (await browser)?.close();
  browser = undefined;
}

/** Opens a tab with cookies of its own. `page.errors` collects console errors and policy violations. */
export async function newPage(broker, options = {}) {
  browser ??= launch();
  const page = await (await browser).newPage({ baseURL: broker.url, ...options });
  page.setDefaultTimeout(PATIENCE_MS);
  page.errors = [];
  // Chromium reports each violation of the content security policy as a console error.
  page.on("console", (message) => message.type() === "error" && page.errors.push(message.text()));
  page.on("pageerror", (error) => page.errors.push(error.message));
  return page;
}

/** Runs `test` in a new tab, and fails on any console error that `expected` does not match. */
export async function inTab(broker, { expected, ...options }, test) {
  const page = await newPage(broker, options);
  try {
    await test(page);
    assert.deepEqual(page.errors.filter((error) => !expected?.test(error)), []);
  } finally {
    await page.close();
  }
}

/** Waits until an element that `selector` finds shows `text`. */
export const sees = (page, selector, text) => page.locator(selector, { hasText: text }).first().waitFor();

export const press = (page, name) => page.getByRole("button", { name, exact: true }).click();

/** Makes the page refresh now, as it does when its tab comes to the front, and waits for the result. */
export async function refresh(page) {
  await page.evaluate(() => {
    document.querySelector("#state").dataset.old = "";
    document.dispatchEvent(new Event("visibilitychange"));
  });
  await until("the page is refreshed", () => page.evaluate(() => !("old" in document.querySelector("#state").dataset)));
}
