// Starts Chromium.

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import puppeteer from "puppeteer-core";

export function launch() {
  const executablePath = ["/usr/bin/chromium", "/usr/bin/chromium-browser", "/usr/bin/google-chrome"].find(existsSync);
  assert(executablePath, "Chromium is missing: run `cargo xtask setup`");
  return puppeteer.launch({
    executablePath,
    // The sandbox of the browser needs rights that a container may not have. Only our own page is opened.
    args: ["--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage"],
  });
}
