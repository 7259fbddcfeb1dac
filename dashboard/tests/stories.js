// What people do with the dashboard, on a cluster of two nodes with the StatefulSets `db` and `queue`.

import assert from "node:assert/strict";
import test from "node:test";
import { act, browser, follow, inspect, open, press, sees, sh, visit } from "./support.js";

const row = (page, name) => page.getByRole("region", { name: `StatefulSet default/${name}`, exact: true });
const MARKUP = "<img src=x onerror=alert(1)>";

test("without a sign-in there is nothing to see, and a link works once", async (t) => {
  const { link, origin, nextLink } = await open(t);
  const other = await browser.newPage();
  await visit(other, link);
  await sees(other, "You are not signed in");
  for (const token of ["", link.split("=")[1]])
    assert.equal((await fetch(`${origin}/api/v1/pods`, { headers: { Authorization: `Bearer ${token}` } })).status, 401);
  await visit(other, await nextLink());
  await sees(other, "db-0");
  await other.close();
});

test("dropped requests are repeated, and no write is done twice", async (t) => {
  const { page, nextLink } = await open(t);
  await page.evaluate(() => localStorage.clear());
  await visit(page, "about:blank");
  const dropped = new Set();
  await page.route("**", (route, request) => {
    const name = `${request.method()} ${request.url()}`;
    if (request.isNavigationRequest() || dropped.has(name)) return route.continue();
    dropped.add(name);
    return route.abort();
  });
  await visit(page, await nextLink());
  await act(page, "Cordon", "node-1", "new pod");
  assert.equal(sh("kubectl get node node-1 -o jsonpath={.spec.unschedulable}"), "true");

  const loseAnswer = async (route) => {
    await route.fetch();
    sh("kubectl cordon node-1");
    await route.abort();
  };
  await page.route("**/nodes/node-1", loseAnswer, { times: 1 });
  await press(page, "Uncordon node-1");
  await press(page.getByRole("dialog"), "Uncordon");
  await sees(page, "its answer was lost");
  assert.equal(sh("kubectl uncordon node-1"), "node/node-1 uncordoned");
});

test("a broken image is explained and rolled back", async (t) => {
  const { page } = await open(t);
  sh("kubectl label pod db-0 role=primary && kubectl set image sts/queue main=box:typo");
  await sees(row(page, "db"), "primary");
  await sees(row(page, "queue"), "queue-2 cannot get its image");
  await sees(row(page, "queue"), "1 of 3 updated");
  assert.match(sh("stead status --data-dir data"), /default\/queue-2 +ErrImageNeverPull[^]*cannot get its image/);
  await inspect(page, "overview", "light");
  assert.equal(
    await act(page, "Roll back", "queue", "Returns to revision 1, with box:1"),
    "kubectl -n default rollout undo statefulset/queue --to-revision=1",
  );
  await sees(row(page, "queue"), "3 of 3 ready");
});

test("a set is scaled by keyboard, paused, restarted, backed up and restored", async (t) => {
  const { page } = await open(t);
  await sees(page, "queue-0");
  for (let tabs = 0; (await page.evaluate(() => document.activeElement.ariaLabel)) !== "Scale queue"; tabs++) {
    assert.ok(tabs < 40);
    await page.keyboard.press("Tab");
  }
  await page.keyboard.press("Enter");
  await sees(page, "Changes nothing");
  await page.keyboard.press("Control+a");
  await page.keyboard.type("1");
  await sees(page, "Stops queue-2, queue-1. Their volumes are kept.");
  assert.equal(sh("kubectl get sts queue -o jsonpath={.spec.replicas}"), "3");
  await inspect(page, "dialog");
  await page.keyboard.press("Enter");
  await sees(row(page, "queue"), "1 of 1 ready");
  await act(page, "Pause", "queue", "no further pod");
  await page.getByRole("button", { name: "Resume queue" }).waitFor();
  await act(page, "Restart", "queue", "when you resume");
  await sees(row(page, "queue"), "(old)");
  await act(page, "Resume", "queue", "outdated");
  sh("kubectl rollout status sts/queue");
  const command = await act(page, "Back up", "queue", '"name":"saved"', "saved");
  assert.match(sh(command.replace("saved", "by-hand")), /by-hand created/);
  await act(page, "Restore", "saved", "Creates the StatefulSet copy", "copy");
  await sees(row(page, "copy"), "1 of 1 ready");
});

test("the page Data leads from an unprotected set to a drilled backup", async (t) => {
  const { page } = await open(t);
  await follow(page, /^Data$/);
  await sees(row(page, "copy"), "no backup or snapshot is known");
  assert.equal(await act(page, "Protect", "copy", "each night"), "stead protect sts/copy -n default");
  await sees(row(page, "copy"), /Survives, loses \d/);
  await sees(row(page, "copy"), /Restore started .* ago, in/);
  await row(page, "queue")
    .getByRole("button", { name: /^saved: Ready/ })
    .click();
  await act(page, "Drill", "saved", "Tries the backup");
  await sees(row(page, "queue"), "drill: Passed");
  await sees(page.getByRole("region", { name: "Sets and claims that survive" }), /^1 of \d$/);
  await page.getByRole("progressbar", { name: "Disk of node-1" }).waitFor();
  await page.evaluate(() => scrollTo(0, 0));
  await inspect(page, "data", "light");
  sh("while kubectl get namespaces | grep drill-; do sleep 0.2; done");
});

test("an operator's pods and claims are one application", async (t) => {
  const { page } = await open(t);
  const create = (object) => sh("kubectl create -f - -o jsonpath={.metadata.uid}", JSON.stringify(object));
  const version = { name: "v1", served: true, storage: true, schema: { openAPIV3Schema: { type: "object" } } };
  create({
    apiVersion: "apiextensions.k8s.io/v1",
    kind: "CustomResourceDefinition",
    metadata: { name: "fleets.example.com" },
    spec: {
      group: "example.com",
      scope: "Namespaced",
      names: { kind: "Fleet", plural: "fleets" },
      versions: [version],
    },
  });
  sh("kubectl wait crd/fleets.example.com --for condition=Established");
  const type = { apiVersion: "example.com/v1", kind: "Fleet" };
  const uid = create({ ...type, metadata: { name: "pg" } });
  for (const name of ["pg-1", "pg-2"]) {
    const metadata = { name, ownerReferences: [{ ...type, name: "pg", uid, controller: true }] };
    const spec = { accessModes: ["ReadWriteOnce"], resources: { requests: { storage: "1Gi" } } };
    create({ apiVersion: "v1", kind: "PersistentVolumeClaim", metadata, spec });
    const containers = [{ name: "main", image: "box:1", command: ["sleep", "999"] }];
    const volumes = [{ name: "data", persistentVolumeClaim: { claimName: name } }];
    create({
      apiVersion: "v1",
      kind: "Pod",
      metadata,
      spec: { containers, volumes, terminationGracePeriodSeconds: 0 },
    });
  }
  const fleet = page.getByRole("region", { name: "Fleet default/pg" });
  await sees(fleet, "2 of 2 ready");
  await follow(page, /^Data$/);
  for (const text of ["fleet/pg", "No restore proven", "pg-1", "pg-2"]) await sees(fleet, text);
  sh("kubectl delete fleet pg --cascade=foreground && kubectl delete crd fleets.example.com");
});

test("a Deployment's finding leads to its pod, and the Deployment is rolled back", async (t) => {
  const { page } = await open(t);
  sh("kubectl create deployment front --image box:1 --replicas 0 -- no-such-program");
  sh("kubectl rollout status deployment/front && kubectl set image deployment/front box=box:2");
  sh("kubectl rollout status deployment/front");
  await act(page, "Roll back", "front", "Returns to revision 1, with box:1");
  await act(page, "Restart", "front", "gradually");
  await act(page, "Scale", "front", "from 0 to 1", "1");
  await act(page, "Pause", "front", "no further pod");
  await act(page, "Resume", "front", "outdated");
  await follow(page, /^Pod front-/);
  await page.getByRole("link", { name: "Terminal" }).waitFor();
  sh("kubectl delete deployment front --cascade=foreground");
});

test("a pod shows its life, log, terminal and YAML", async (t) => {
  const { page } = await open(t);
  sh("kubectl exec db-1 -- dd if=/dev/zero of=/data/rows bs=1M count=64 status=none");
  await follow(row(page, "db"), /db-1/);
  for (const text of ["db-1.db.default.svc", /64 MiB of 1 GiB/, "test -e /dev/up", "Pulled"]) await sees(page, text);
  await inspect(page, "pod", "dark");
  await follow(page, "Terminal");
  await press(page, "Start a shell");
  await sees(page, /[~/] #/);
  await page.keyboard.type("seq 3000 > /proc/1/fd/1; echo $((6 * 7))$HOSTNAME\n");
  await sees(page, "42db-1");
  await follow(page, "Log");
  await sees(page, /^3000$/);
  sh("kubectl exec -i db-1 -- sh -c 'cat > /proc/1/fd/1'", `${MARKUP}\n`);
  await sees(page, MARKUP);
  await page.getByLabel("Find").fill("777");
  await sees(page, "3 of 3001 lines");
  await inspect(page, "log");

  await follow(page, "YAML");
  const editor = page.getByRole("textbox", { name: "YAML" });
  await editor.click();
  const stored = await editor.inputValue();
  assert.doesNotMatch(stored, /managedFields/);
  for (const [line, answer] of [
    ["  lables: {}\n  labels:\n", "unknown field"],
    ["  labels:\n    edited: here\n", /^\+ +edited: here/],
  ]) {
    await editor.fill(stored.replace("  labels:\n", line));
    await press(page, "Review changes");
    await sees(page, answer);
  }
  await press(page, "Save");
  await page.locator(".diff").waitFor({ state: "detached" });
  await press(page, "Delete db-1");
  await sees(page, "Stops the pod");
  await page.keyboard.press("Escape");
  assert.equal(sh("kubectl get pod db-1 -o jsonpath={.metadata.labels.edited}{.metadata.deletionTimestamp}"), "here");
  await act(page, "Delete", "db-1", "StatefulSet db then replaces it");
  await page.waitForFunction(() => document.querySelector("textarea")?.value.includes("edited") === false);
});

test("other kinds, search and the path of a request", async (t) => {
  const { page } = await open(t);
  const version = {
    name: "v1",
    served: true,
    storage: true,
    additionalPrinterColumns: [{ name: "Motto", type: "string", jsonPath: ".motto" }],
    schema: { openAPIV3Schema: { type: "object", "x-kubernetes-preserve-unknown-fields": true } },
  };
  sh(
    "kubectl apply -f -",
    JSON.stringify({
      apiVersion: "apiextensions.k8s.io/v1",
      kind: "CustomResourceDefinition",
      metadata: { name: "shops.example.com" },
      spec: {
        group: "example.com",
        scope: "Namespaced",
        names: { plural: "shops", kind: "Shop" },
        versions: [version],
      },
    }),
  );
  await follow(page, "All kinds");
  await page.getByLabel("Kind").selectOption({ label: "Shop (example.com)" });
  await sees(page, "Motto");
  sh(
    "kubectl apply -f -",
    JSON.stringify({ apiVersion: "example.com/v1", kind: "Shop", metadata: { name: "front" }, motto: MARKUP }),
  );
  await sees(page, MARKUP);
  await inspect(page, "kinds");
  sh(
    "kubectl create service loadbalancer front --tcp=80 && kubectl create ingress front --class=other --rule=shop.example/=front:80",
  );
  await page.route("**/shops", (route) => route.abort(), { times: 1 });
  await page.getByLabel("Search names").fill("FRONT");
  await page.keyboard.press("Enter");
  await sees(page, "Shop front");
  await follow(page, "Service front");
  await sees(page, "no pod in namespace default has the labels app=front");
  sh("kubectl set selector service front app=db");
  for (const text of ["shop.example/", "db-2"]) await sees(page, text);
  await inspect(page, "service", "light");
});

test("a manifest is applied, and its workloads show their use and their failures", async (t) => {
  const { page } = await open(t);
  const deployment = (name, command) =>
    sh(`kubectl create deployment ${name} --image box:1 --dry-run=client -o yaml -- ${command}`);
  sh("kubectl annotate pvc data-db-0 stead.local/replication=InSync");
  await sees(row(page, "db"), "(in sync)");
  sh("kubectl annotate pvc data-db-0 stead.local/replication-");
  await follow(page, "Apply");
  await page.getByLabel("Manifest").fill("a: [");
  await press(page, "Check");
  await sees(page, "The manifest:");
  await page.getByLabel("Manifest").fill(`${deployment("shop", "sleep 999")}\n---\n${deployment("typo", "slep")}`);
  await press(page, "Check");
  await sees(page, "Deployment typo is valid");
  assert.equal(sh("kubectl get deployments -o name"), "");
  await press(page, "Apply");
  await sees(page, "Deployment typo is applied");
  await inspect(page, "apply");
  await follow(page, "Workloads");
  await sees(page.getByRole("region", { name: "Deployment default/typo" }), "executable file not found");
  await sees(page.getByRole("region", { name: "Deployment default/shop" }), /Memory [\d.]+ [KM]iB/);
  await page.getByRole("region", { name: "Deployment default/typo" }).scrollIntoViewIfNeeded();
  await inspect(page, "workloads", "light");
  await follow(page, "All kinds");
  await sees(page.locator("td.bad"), /Error|BackOff/);
  sh("kubectl delete deployment shop typo && kubectl delete pods -l app=shop --now");
});

test("a user with few rights sees and may do only that", async (t) => {
  sh(`kubectl create sa guest && kubectl create rolebinding guest --clusterrole=view --serviceaccount=default:guest && cp config guest &&
    kubectl --kubeconfig guest config set-credentials guest --token $(kubectl create token guest) && kubectl --kubeconfig guest config set-context --current --user guest`);
  const { page } = await open(t, "--kubeconfig", "guest");
  await sees(row(page, "db"), "db-0");
  await sees(page, "nodes is forbidden");
  await press(page, "Restart db");
  await sees(page.getByRole("dialog"), "cannot patch resource");
  assert.ok(await page.getByRole("button", { name: "Restart", exact: true }).isDisabled());
});

test("a drained node is explained, and the page outlasts the server", async (t) => {
  const { page } = await open(t);
  const node = sh("kubectl get pod db-0 -o jsonpath={.spec.nodeName}");
  sh("kubectl annotate pvc data-db-0 stead.local/follow-pod=false");
  await act(page, "Drain", node, "db-0");
  await sees(page, "db-0 waits for its volume");
  sh("stead down --keep-containers --data-dir data");
  await sees(page, "No connection");
  sh("stead up --data-dir data");
  await act(page, "Uncordon", node, "Lets new pods");
  await sees(row(page, "db"), "3 of 3 ready");
});
