// SPDX-License-Identifier: Apache-2.0
// Each page in both themes, in three sizes: axe-core finds nothing, no text is cut off, and the page does not
// scroll sideways. Keeps a screenshot of each. The pages are found by their links, so a new page is checked too.

import assert from "node:assert/strict";
import { join } from "node:path";
import { OAUTH_LISTENER, scramSettings, writeProperties } from "./harness/apache-kafka.js";
import { logIn, openPage } from "./harness/browser.js";
import { callApi } from "./harness/changes.js";
import { check, isApacheKafka, isShort, results } from "./harness/check.js";
import { connect } from "./harness/client.js";
import { startCluster, startConsole } from "./harness/cluster.js";
import { faultsInViews, layoutFaults, VIEWS } from "./harness/layout.js";
import { freePort, run } from "./harness/programs.js";
import { startProvider } from "./harness/provider.js";
import { follow, readStatus } from "./harness/records-page.js";
import { eventually } from "./harness/waiting.js";

const views = isShort ? VIEWS.slice(1, 3) : VIEWS;
/** The longest name of a topic, without a place for a line break. */
const LONG = "w".repeat(249);

const resource = (kind, name, spec) => ({
  ...{ apiVersion: "odradek.dev/v1alpha1", kind, metadata: { name } },
  spec: { clusterRef: { name: "checks" }, ...spec },
});
const PASSWORD = "secret-of-a-check";
const EVERYTHING = [{ type: "cluster" }, { type: "topic", name: "*" }, { type: "group", name: "*" }];
/** The visitor is the user `managed`. */
const RESOURCES = [
  resource("Topic", "managed", { partitions: 2 }),
  { apiVersion: "v1", kind: "Secret", metadata: { name: "passwords" }, stringData: { managed: PASSWORD } },
  resource("User", "managed", {
    authentication: { type: "scram-sha-512", password: { secretKeyRef: { name: "passwords", key: "managed" } } },
    authorization: { type: "simple", acls: EVERYTHING.map((each) => ({ resource: each, operations: ["All"] })) },
    quotas: { producerByteRate: 1048576 },
  }),
];

function order(number) {
  const value = JSON.stringify({
    id: number,
    customer: { id: number % 7, name: "Alice Example" },
    total: 12.5 * number,
  });
  const timestamp = `${Date.now() - 3_600_000 + 1000 * number}`;
  return { key: `customer-${number % 7}`, value, headers: { trace: "4bf92f3577b34da6a3ce929d0e0e4736" }, timestamp };
}

async function prepare({ client, listeners, url, registry }) {
  await client.createTopics(["orders", "empty"], { partitions: 6, settings: { "retention.ms": 86_400_000 } });
  await client.createTopics([LONG], { partitions: 1 });
  await client.write(
    "orders",
    Array.from({ length: 120 }, (_, number) => order(number)),
  );
  await client.write(LONG, [{ key: LONG, value: LONG.repeat(8), headers: { [LONG]: LONG } }]);
  await client.commit("billing", "orders", [0, 0, 0, 0, 0, 0]);
  await client.commit(LONG, LONG, [0]);
  const table = { location: "s3://lake/shop/orders", lastCommitMs: Date.now(), rows: 120 };
  await client.reportTable("lake", "orders", { ...table, state: "Ended", badRecords: 3, namespace: "shop" });
  await client.reportTable("archive", "orders", { ...table, format: "Parquet", timeMs: 0, gaps: 1, lastGap: LONG });
  const stopped = { state: "Stopped", reason: LONG, location: LONG, maintenanceError: LONG };
  await client.reportTable(LONG.toUpperCase(), LONG, stopped);
  if (!isApacheKafka) {
    // Nothing listens at this address, so the mirror's page shows a problem.
    const mirror = ["mirror", "create", LONG.slice(0, 63), "--source=127.0.0.1:1", `--topic=${LONG}`, "--no-check"];
    await run(process.env.ODRADEK_BIN, [...mirror, `--bootstrap-server=${listeners.open}`]);
  }
  await (await connect(listeners.open, LONG)).join(LONG, LONG);
  await client.createAcls([
    ["User:billing", "ALLOW", "READ", "TOPIC", "orders"],
    ["User:billing", "DENY", "WRITE", "TOPIC", "staff-"],
    [`User:${LONG}`, "ALLOW", "WRITE", "TOPIC", LONG],
  ]);
  const headers = { authorization: `Basic ${btoa(`managed:${PASSWORD}`)}` };
  for (const type of ["int", "long"]) {
    const schema = JSON.stringify({ type: "record", name: "Order", fields: [{ name: LONG, type }] });
    const request = { method: "POST", headers, body: JSON.stringify({ schema }) };
    const registered = await fetch(`${registry}/subjects/${LONG}-value/versions`, request);
    assert.ok(registered.ok, await registered.text());
  }
  for (const name of ["billing", LONG]) {
    const created = await callApi(url, ["/api/v1/changes/create-user", { name, password: PASSWORD }], headers);
    assert.ok(created.ok, await created.text());
  }
}

/** The same for pages that differ only in numbers and short names. It is also the name of the screenshot. */
function kindOf(path) {
  const { pathname, searchParams } = new URL(path, "http://localhost");
  const general = pathname.replace(/^\/topics\/[^/]+/, "/topic").replace(/\/\d+/g, "/N");
  const words = [general, ...new Set(searchParams.keys()), path.includes(LONG) && "long"].filter(Boolean);
  return words.join("-").replace(/\W+/g, "-").replace(/^-|-$/g, "").slice(0, 60) || "health";
}

/** States to which no link leads. */
function statesOf({ client, url }) {
  const at = (path) => (page) => page.goto(path);
  const submit = (path, label, text, button) => async (page) => {
    await page.goto(path);
    await page.getByLabel(label, { exact: true }).fill(text);
    await Promise.all([page.waitForEvent("load"), page.getByRole("button", { name: button, exact: true }).click()]);
  };
  return {
    "no-topic-matches": at("/topics?q=nothing"),
    "empty-topic": at("/topics/empty"),
    search: at("/topics/orders?filter=key%3Dcustomer-1"),
    "no-table": at("/topics/empty/tables"),
    "tables-of-orders": at("/topics/orders/tables"),
    "wrong-filter": at("/topics/orders?filter=key~("),
    "missing-page": at("/topics/missing"),
    "cancel-move": at("/topics/orders/cancel-move?partition=0"),
    "settings-of-a-resource": at("/topics/managed/change-settings"),
    "user-of-a-resource": at("/user?name=managed"),
    "reset-with-members": at(`/group/reset?name=${LONG}&to=end`),
    "reset-preview": at("/group/reset?name=billing&to=end"),
    "form-with-an-error": submit("/create-topic", "Name", "no spaces", "Create topic"),
    confirmation: submit("/topics/empty/write", "Value", "{}", "Produce record"),
    async tail(page) {
      await follow(page, "orders");
      await client.write(
        "orders",
        Array.from({ length: 200 }, (_, number) => order(number)),
      );
      await eventually(async () => assert.equal((await readStatus(page)).received, 200));
    },
    async keys(page) {
      await page.goto(`${url}/brokers`);
      await page.keyboard.press("?");
    },
  };
}

check("accessibility and layout of each page", async ({ browser, step }) => {
  const port = await freePort();
  const { oauth } = await startProvider(`http://localhost:${port}`);
  const cluster = await startCluster({ oauth, resources: RESOURCES, hasConsole: true });
  await prepare(cluster);
  const page = await openPage(browser, cluster);
  // A live part that is replaced would take the elements away from axe-core, so its requests stay without a response.
  await page.route("**", (route) => route.request().headers()["odradek-refresh"] || route.continue());

  const examine = (name, visit) =>
    step(name, async () => {
      await page.setViewportSize({ width: 1440, height: 900 });
      await visit(page);
      const faults = await faultsInViews(page, join(results, name), views);
      faults.push(...page.alarms.splice(0).map(({ text }) => text));
      assert.ok(faults.length === 0, faults.join("\n"));
    });

  await step("the check finds the faults of a bad page", async () => {
    await page.setViewportSize({ width: 360, height: 900 });
    await page.setContent(
      '<img src="data:,"><p style="width:30px; overflow:hidden">Odradek</p><hr style="width:400px">',
    );
    const faults = (await layoutFaults(page)).join("\n");
    for (const fault of [/axe image-alt/, /cuts off "Odradek"/, /scrolls sideways/]) assert.match(faults, fault);
  });

  await logIn(page, "managed", PASSWORD);
  await page.getByRole("heading", { name: "Topics", level: 1 }).waitFor();

  // The loop also visits the entries that it adds.
  const found = new Map(
    ["/", "/topics/orders", "/group?name=billing", "/user?name=billing"].map((path) => [kindOf(path), path]),
  );
  for (const [name, path] of found) {
    await examine(name, async () => {
      assert.equal((await page.goto(path)).status(), 200, path);
      const links = await page
        .locator("a[href^='/']")
        .evaluateAll((all) => all.map((link) => link.getAttribute("href")));
      const isPage = (link) => !/^\/api\/|\/(key|value)$|\/export\?|__consumer_offsets/.test(link);
      for (const link of links.filter(isPage)) if (!found.has(kindOf(link))) found.set(kindOf(link), link);
    });
  }
  for (const [name, visit] of Object.entries(statesOf(cluster))) await examine(name, visit);

  const logins = [
    ["scram", scramSettings("managed", PASSWORD), []],
    ["oauth", OAUTH_LISTENER, [`--oidc-issuer=${oauth.issuer}`, "--oidc-client-id=console"]],
  ];
  for (const [listener, properties, args] of logins) {
    const settings = writeProperties(listener, properties);
    await examine(`login-${listener}`, async () => {
      const { url } = await startConsole(cluster.listeners[listener], [
        "--login",
        `--command-config=${settings}`,
        ...args,
      ]);
      await page.goto(`${url}/login`);
    });
  }

  await cluster.broker("kill", 2);
  await eventually(async () => assert.equal((await cluster.client.admin.describeCluster()).brokers.length, 2));
  for (const path of ["/", "/topics", "/topics/orders/partitions", "/brokers"]) {
    await examine(`${kindOf(path)}-without-a-broker`, () => page.goto(path));
  }
  await examine("health-without-a-cluster", async () => {
    await page.goto((await startConsole(`127.0.0.1:${port}`)).url);
  });
});
