// Prints what the page shows of each sink, as JSON by name: node states.mjs URL TOKEN.

import { launch } from "./browser.mjs";

const [url, token] = process.argv.slice(2);
const browser = await launch();
try {
  const page = await browser.newPage();
  await page.setViewport({ width: 1280, height: 800 });
  page.on("pageerror", (error) => {
    console.error(error);
    process.exitCode = 1;
  });
  await page.evaluateOnNewDocument((/** @type {string} */ value) => sessionStorage.setItem("token", value), token);
  await page.goto(url);
  await page.waitForSelector("#sinks tbody tr");
  /** @type {Record<string, unknown>} */
  const shown = {};
  for (const row of await page.$$("#sinks tbody tr")) {
    const name = await row.$eval("a", (link) => {
      link.click();
      return link.textContent;
    });
    await page.waitForFunction(() => document.querySelector("#detail[open] #lag output")?.textContent);
    shown[name] = await row.evaluate((tr) => new Promise((resolve) => {
      const dialog = /** @type {HTMLDialogElement} */ (document.querySelector("#detail"));
      const state = tr.querySelector(".state");
      const seen = {
        label: state?.textContent,
        look: state?.getAttribute("data-look"),
        behind: tr.cells[2].textContent,
        history: tr.cells[5].textContent,
        dialog: dialog.innerText,
        advised: dialog.querySelector(".primary")?.textContent,
      };
      dialog.addEventListener("close", () => resolve(seen), { once: true });
      dialog.close();
    }));
  }
  console.log(JSON.stringify(shown));
} finally {
  await browser.close();
}
