// Takes the manual's pictures of the page, and prints the states in them: node screenshots.mjs URL TOKEN FOLDER.

import { launch } from "./browser.mjs";

const [url, token, folder] = process.argv.slice(2);
const browser = await launch();
try {
  const page = await browser.newPage();
  await page.setViewport({ width: 1200, height: 1000 });
  await page.emulateMediaFeatures([{ name: "prefers-color-scheme", value: "light" }]);
  await page.evaluateOnNewDocument((/** @type {string} */ value) => sessionStorage.setItem("token", value), token);
  await page.goto(url);
  // The page computes a sink's rate from successive updates.
  await page.waitForFunction(() => /[1-9]/.test(document.querySelector("#sinks tbody tr:last-child td:nth-child(5)")?.textContent ?? ""));
  const height = await page.$eval("#sinks", (table) => Math.ceil(table.getBoundingClientRect().bottom) + 8);
  await page.screenshot({ path: `${folder}/admin-page.png`, clip: { x: 0, y: 0, width: 1200, height } });
  const states = await page.$$eval("#sinks tbody .state", (cells) => cells.map((cell) => cell.textContent));

  await page.click("#sinks tbody a");
  await page.waitForSelector("#detail[open] #throughput path");
  const dialog = await page.waitForSelector("#detail[open]");
  await dialog?.screenshot({ path: `${folder}/admin-sink.png` });
  console.log(states.join(" "));
} finally {
  await browser.close();
}
