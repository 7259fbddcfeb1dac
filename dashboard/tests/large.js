// The StatefulSet `many` grows to a thousand pods or more on simulated nodes while the page is open.

import assert from "node:assert/strict";
import test from "node:test";
import { follow, open, sees, sh } from "./support.js";

// A server without optimisation takes minutes for the 5,000 of a long run.
const PODS = Number(process.env.STEAD_SHOWN_PODS ?? 1000);

test("only the pods in view are drawn", async (t) => {
  const { page } = await open(t);
  page.setDefaultTimeout(150_000);
  sh(`kubectl scale sts many --replicas=${PODS}`);
  await sees(page, `${PODS} of ${PODS} ready`);
  for (const name of ["Pods of many", "pods"]) {
    const frames = await page.getByRole("group", { name, exact: true }).evaluate(async (list) => {
      const times = [];
      for (let step = 1; step <= 100; step++) {
        list.scrollBy(100, 100);
        times.push(await new Promise(requestAnimationFrame));
      }
      list.scrollTo(list.scrollWidth, list.scrollHeight);
      return times
        .slice(1)
        .map((time, index) => time - times[index])
        .sort((a, b) => a - b);
    });
    t.diagnostic(`scrolling ${name}: frames take ${frames[50].toFixed(0)} ms, p95 ${frames[94].toFixed(0)} ms`);
    await page
      .getByRole("group", { name, exact: true })
      .getByText(`many-${PODS - 1}`)
      .waitFor();
    assert.ok((await page.locator("*").count()) < 2000);
    await follow(page, "All kinds");
    await sees(page, `${PODS} of ${PODS} pods`);
  }
});
