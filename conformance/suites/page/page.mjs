// Looks at the page as a person does: node page.mjs URL TOKEN FOLDER STATUS_TOKEN. Screenshots go to the folder.

import assert from "node:assert/strict";
import { join } from "node:path";
import { launch } from "./browser.mjs";

const [url, token, folder, statusToken] = process.argv.slice(2);
const browser = await launch();

try {
  const page = await browser.newPage();
  await page.setViewport({ width: 1280, height: 800 });
  const troubles = [];
  page.on("pageerror", (error) => troubles.push(String(error)));
  page.on("console", (message) => {
    // The browser reports the refused token and the refused action.
    if (message.type() === "error" && !/\b40[19]\b/.test(message.text())) troubles.push(message.text());
  });
  page.on("request", (request) => {
    if (!request.url().startsWith(url) && !request.url().startsWith("data:")) troubles.push(`it asked for ${request.url()}`);
  });
  await page.exposeFunction("attacked", () => troubles.push("a text became code"));

  // A wrong token, then the right one.
  await page.goto(url);
  await page.waitForSelector("#login[open]");
  await page.type("#token", "wrong");
  await page.keyboard.press("Enter");
  await page.waitForSelector("#refused:not([hidden])");
  await page.$eval("#token", (input) => { input.value = ""; });
  await page.type("#token", token);
  const began = performance.now();
  await page.keyboard.press("Enter");
  await page.waitForFunction(() => document.querySelectorAll("#sinks tbody tr").length === 1000);
  console.log(`1,000 sinks are shown after ${Math.round(performance.now() - began)} ms`);
  // As if the page was opened again.
  await page.reload();
  await page.waitForFunction(() => document.querySelectorAll("#sinks tbody tr").length === 1000);
  const paint = await page.evaluate(() => performance.getEntriesByName("first-contentful-paint")[0]?.startTime);
  console.log(`first paint after ${Math.round(paint)} ms`);

  assert.match(await page.$eval("#summary", (node) => node.textContent), /1 degraded, 100 failed/);
  const first = await page.$eval("#sinks tbody tr .state", (node) => node.textContent);
  assert.equal(first, "failed", "those in trouble come first");
  const warned = await page.$$eval("tr:has([data-look=warn])", (rows) => rows.map((row) => row.cells[0].textContent));
  assert.deepEqual(warned, ["tenant-7/orders-7to the index ordersIt has 2 dead letters that the target still lacks."]);
  await page.screenshot({ path: join(folder, "wide.png") });

  // With the keyboard alone: filter, open a sink, look at everything, ask for something.
  await page.focus("#filter");
  await page.keyboard.type("onerror");
  await page.waitForFunction(() => document.querySelectorAll("#sinks tbody tr").length === 1);
  await page.keyboard.press("Tab");
  await page.keyboard.press("Enter");
  await page.waitForSelector("#detail[open]");
  for (const part of ["letters", "settings", "log"]) {
    await page.focus(`#${part} summary`);
    await page.keyboard.press("Enter");
  }
  await page.waitForFunction(() => document.querySelectorAll("#letters td").length === 20 && document.querySelectorAll("#settings td").length === 15);
  await page.waitForFunction(() => document.querySelector("#events").textContent.includes("<img") && document.querySelector("#throughput path"));
  await page.click("#letters .actions button:last-child");
  assert.match(await page.$eval("#question", (node) => node.textContent), /^Discard 5 dead letters.*customer = <img.*, region = NULL/s);
  await page.click("#yes");
  await page.waitForFunction(() => document.querySelector("#answer").textContent.startsWith("<script>"));
  await page.focus("[data-action=resnapshot]");
  await page.keyboard.press("Enter");
  await page.waitForSelector("#confirm[open]");
  await page.focus("#yes");
  await page.keyboard.press("Enter");
  await page.waitForFunction(() => document.querySelector("#answer").textContent.startsWith("Failed: <img"));
  await page.screenshot({ path: join(folder, "detail.png") });
  await page.keyboard.press("Escape");

  // A telephone at night.
  await page.setViewport({ width: 390, height: 800 });
  await page.emulateMediaFeatures([{ name: "prefers-color-scheme", value: "dark" }]);
  await page.$eval("#filter", (input) => { input.value = ""; input.dispatchEvent(new Event("input")); });
  const isTooWide = await page.evaluate(() => document.documentElement.scrollWidth > document.documentElement.clientWidth);
  assert(!isTooWide, "the page must not scroll sideways");
  await page.screenshot({ path: join(folder, "narrow.png") });

  // Everything that can be used has a name for screen readers.
  const tree = await page.accessibility.snapshot();
  const nameless = [];
  const visit = (node) => {
    if (["button", "textbox", "searchbox", "link"].includes(node.role) && !node.name) nameless.push(node);
    node.children?.forEach(visit);
  };
  visit(tree);
  assert.deepEqual(nameless, []);

  // A status token sees no keys, and is offered no action.
  await page.evaluate((value) => sessionStorage.setItem("token", value), statusToken);
  await page.reload();
  await (await page.waitForSelector("#sinks tbody a")).click();
  await page.waitForSelector("#detail[open]");
  // A link opens its sink.
  const linked = await page.$eval("#detail-name", (node) => node.textContent);
  await page.reload();
  await page.waitForSelector("#detail[open]");
  assert.equal(await page.$eval("#detail-name", (node) => node.textContent), linked);
  assert.match(await page.$eval("#process", (node) => node.textContent), /in the process .+:\d+/);
  await page.click("#letters summary");
  await page.waitForFunction(() => document.querySelectorAll("#letters td").length === 15);
  assert.doesNotMatch(await page.$eval("#detail", (node) => node.textContent), /customer/);
  assert.deepEqual(await page.$$eval("#detail .actions button:not([hidden])", (buttons) => buttons.length), 0);
  assert.deepEqual(troubles, []);
} finally {
  await browser.close();
}
