// Starts `stead dashboard` and Chromium. The tests run in the directory of a cluster, with its `stead` and `kubectl`.

import assert from "node:assert/strict";
import { execSync, spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { after } from "node:test";
import axe from "axe-core";
import { chromium } from "playwright-core";

export const sh = (command, input) => execSync(command, { encoding: "utf8", input }).trim();

export const browser = await chromium.launch({
  executablePath: sh("command -v chromium"),
  args: ["--disable-gpu", "--disable-quic", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"],
});
after(() => browser.close());

/** Loads the page again if a change of the network has stopped the load, which no page can do for itself. */
export async function visit(page, link) {
  try {
    await page.goto(link);
  } catch (error) {
    if (!/ERR_NETWORK_CHANGED|interrupted by another navigation/.test(error.message)) throw error;
    await visit(page, link);
  }
}

/** A signed-in page. The test fails if the page throws, breaks its policy or asks another server. */
export async function open(test, ...flags) {
  const command = spawn("stead", ["dashboard", "--url", "--data-dir", "data", ...flags], {
    stdio: ["pipe", "pipe", "inherit"],
  });
  const lines = createInterface({ input: command.stdout })[Symbol.asyncIterator]();
  const link = (await lines.next()).value;
  const [{ origin }, faults] = [new URL(link), []];
  const page = await browser.newPage({ viewport: { width: 1280, height: 760 } });
  page.setDefaultTimeout(+(process.env.WAIT_MS ?? 60_000));
  page.on("pageerror", (error) => faults.push(error.message));
  page.on("console", (message) => /Content.Security.Policy/.test(message.text()) && faults.push(message.text()));
  page.on("request", (request) => request.url().startsWith(origin) || faults.push(request.url()));
  test.after(async () => {
    command.kill();
    await page.close();
    assert.deepEqual(faults, []);
  });
  await visit(page, link);
  await page.locator("main").waitFor();
  assert.match(await page.locator("main").innerText(), /^Workloads/);
  const nextLink = async () => command.stdin.write("\n") && (await lines.next()).value;
  return { page, link, origin, nextLink };
}

export const sees = (place, text) => place.getByText(text).first().waitFor();
export const follow = (place, name) => place.getByRole("link", { name }).first().click();
export const press = (place, name) => place.getByRole("button", { name, exact: true }).click();

/** Does an action after checking what its dialog announces. Returns its command. */
export async function act(page, verb, subject, effect, input) {
  await press(page, `${verb} ${subject}`);
  const dialog = page.getByRole("dialog");
  if (input) await dialog.getByRole("textbox").fill(input);
  await sees(dialog, effect);
  const command = await dialog.locator("code").last().innerText();
  await press(dialog, verb);
  await dialog.waitFor({ state: "detached" });
  return command;
}

/** Checks WCAG AA in both looks and that a phone needs no sideways scrolling. With $SCREENSHOTS, saves the picture for the docs. */
export async function inspect(page, name, look) {
  await page.evaluate(axe.source);
  for (const colorScheme of ["dark", "light"]) {
    await page.emulateMedia({ colorScheme });
    if (process.env.SCREENSHOTS && look === colorScheme)
      await page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}.png` });
    const { violations } = await page.evaluate(() =>
      window.axe.run({ runOnly: ["wcag2a", "wcag2aa", "wcag21a", "wcag21aa"] }),
    );
    assert.deepEqual(
      violations.map((one) => `${name}, ${colorScheme}: ${one.id} ${one.nodes[0].html}`),
      [],
    );
  }
  const size = page.viewportSize();
  await page.setViewportSize({ width: 360, height: 740 });
  assert.ok(
    (await page.evaluate(() => document.documentElement.scrollWidth)) <= 360,
    `${name} is too wide for a phone`,
  );
  await page.setViewportSize(size);
}
