// SPDX-License-Identifier: Apache-2.0
// Hostile records and names, and pages of other origins: nothing runs, and nothing changes.

import assert from "node:assert/strict";
import { openPage } from "./harness/browser.js";
import { callApi, changesOf, prepareChanges, submitForm } from "./harness/changes.js";
import { check, isApacheKafka, isShort } from "./harness/check.js";
import { connect, kafkajs } from "./harness/client.js";
import { startCluster } from "./harness/cluster.js";
import { serve } from "./harness/programs.js";
import { startProxy } from "./harness/proxy.js";
import { follow } from "./harness/records-page.js";
import { eventually } from "./harness/waiting.js";

/** Leaves an attribute and each element whose content is no markup. So it runs wherever text is not escaped. */
const BREAKS_OUT = `"'></title></textarea></select></svg><img data-injected src=/none onerror=alert(1)>`;

const HOSTILE = [
  BREAKS_OUT,
  "<script data-injected>alert(2)</script>",
  '" data-injected autofocus onfocus="alert(3)',
  "' data-injected autofocus onfocus='alert(4)",
  "<svg data-injected onload=alert(5)>",
  '<iframe data-injected srcdoc="<script>alert(6)</script>"></iframe>',
  "<style data-injected>body{display:none}</style>",
  "<base data-injected href=//evil.test/>",
  "javascript:alert(7)",
  "&lt;img data-injected src=/none onerror=alert(8)&gt;",
  '{"<img data-injected src=/none onerror=alert(9)>":"\\u003cscript>"}',
  '"}\t{"type":"error","detail":"<b data-injected>"}',
  "`<b data-injected>`${alert(10)}{{7*7}}",
  "../../topics?q=%41&a=b#c",
  "..",
  "__proto__",
  "\u202egnp.exe\u2028",
];

/** How long a page may take to show what is expected, before it is opened again. */
const REVISIT_MS = 10_000;

async function prepare({ client, listeners, url }) {
  await client.createTopics(["hostile"], { partitions: 1 });
  const records = HOSTILE.map((text) => ({ key: text, value: text, headers: { [text]: text } }));
  // They are old, so their groups lag.
  await client.write(
    "hostile",
    records.map((record) => ({ ...record, timestamp: `${Date.now() - 3_600_000}` })),
  );
  for (const text of HOSTILE) {
    const names = ["reason", "location", "namespace", "lastGap", "lastDivergence", "maintenanceError"];
    const texts = Object.fromEntries(names.map((name) => [name, text]));
    await client.reportTable(text, "hostile", { state: "Stopped", ...texts });
  }
  await client.createAcls(HOSTILE.map((text) => [`User:${text}`, "ALLOW", "READ", "TOPIC", "hostile"]));
  await client.createAcls(HOSTILE.map((text) => ["User:plain", "ALLOW", "READ", "GROUP", text]));
  for (const text of isShort ? [BREAKS_OUT] : HOSTILE) {
    await (await connect(listeners.open, text)).join(`running ${text}`, "hostile");
    const created = await callApi(url, [
      "/api/v1/changes/create-user",
      { name: text, password: "a password of a check" },
    ]);
    assert.ok(created.ok, await created.text());
  }
  return records;
}

/** A place where the console shows untrusted `texts`, and how a visitor gets there. */
const place = (name, texts, path) => ({ name, texts, visit: (page) => page.goto(path) });

function lists(client, records) {
  const tail = async (page) => {
    // A tail draws only the visible rows.
    await page.setViewportSize({ width: 1440, height: 1400 });
    await follow(page, "hostile");
    await client.write("hostile", records);
  };
  const search = async (page) => {
    await page.goto("/groups?q=no-such-group");
    await page.getByRole("searchbox").fill("e");
  };
  const startPage = (page) =>
    eventually(async () => {
      await page.goto("/");
      assert.match(await page.content(), /Lagging groups/);
    });
  return [
    place("list of records", HOSTILE, "/topics/hostile?from=beginning"),
    { name: "tail", texts: HOSTILE, visit: tail },
    place("list of groups", HOSTILE, "/groups"),
    { name: "groups while typing", texts: [BREAKS_OUT], visit: search },
    place("groups of a topic", HOSTILE, "/topics/hostile/groups"),
    place("list of tables", HOSTILE, "/tables"),
    place("tables of a topic", HOSTILE, "/topics/hostile/tables"),
    place("access to a topic", HOSTILE, "/topics/hostile/access"),
    place("list of clients", [BREAKS_OUT], "/clients"),
    place("users and ACLs", HOSTILE, "/users"),
    place("rights of a user", HOSTILE, "/user?name=plain"),
    ...(isApacheKafka ? [] : [place("audit log", [BREAKS_OUT], "/audit?type=commit")]),
    // The start page has the groups that lag in the last sample, which can take 30 s.
    ...(isShort ? [] : [{ name: "start page", texts: [BREAKS_OUT], visit: startPage }]),
  ];
}

function pagesOf(text) {
  const name = encodeURIComponent(text);
  const submitSetting = async (page) => {
    await page.goto("/topics/hostile/change-settings");
    await page.getByLabel("Other settings", { exact: true }).fill(`cleanup.policy=${text}`);
    await page.getByRole("button", { name: "Change settings" }).click();
    await page.waitForSelector("[role=alert], [aria-invalid]", { state: "attached" });
  };
  const openInList = async (page) => {
    const filter = encodeURIComponent(`header."${text.replace(/["\\]/g, "\\$&")}":"" "${text.at(-1)}"`);
    await page.goto(`/topics/hostile?filter=${filter}`);
    await page.locator("#records tbody a").first().click();
    // Without escaping, the script cannot parse the marks, and the link opens the page of the record.
    await page.locator("#record").waitFor({ state: "attached" });
  };
  return [
    { name: "columns, marks and an open record", texts: [text], visit: openInList },
    place("record", [text], `/topics/hostile/records/0/${HOSTILE.indexOf(text)}`),
    place("group", [text], `/group?name=${name}`),
    place("client id", [text], `/group?name=running%20${name}`),
    place("preview of a reset", [text], `/group/reset?name=running%20${name}&topic=hostile&to=end`),
    place("deletion of a group", [text], `/group/delete?name=${name}`),
    place("user", [text], `/user?name=${name}`),
    place("search for topics", [text], `/topics?q=${name}`),
    place("filter and start", [text], `/topics/hostile?filter=${name}&from=${name}`),
    place("missing group", [text], `/group?name=missing%20${name}`),
    { name: "refused setting", texts: [text.trim()], visit: submitSetting },
  ];
}

/** What the page has made of the texts: those that it does not show exactly, and elements that they have created. */
function inspect(page, texts) {
  return page.evaluate((texts) => {
    const fields = [...document.querySelectorAll("input, textarea")].map((field) => field.value);
    const shown = [document.body.textContent, ...fields].join("\n");
    const injected = [...document.querySelectorAll("[data-injected], [href^='javascript:']")].map((it) => it.outerHTML);
    return { missing: texts.filter((text) => !shown.includes(text)), injected };
  }, texts);
}

async function assertHarmless(page, { name, texts, visit }) {
  const whenComplete = async () => {
    const { injected, missing } = await inspect(page, texts);
    if (injected.length === 0) assert.deepEqual(missing, [], `${name}: ${page.url()} lacks ${missing}`);
    return injected;
  };
  // A page leaves out what a slow broker has not sent in time. The alarms of each visit count.
  const injected = await eventually(async () => {
    await visit(page);
    return eventually(whenComplete, REVISIT_MS);
  });
  assert.deepEqual({ name, injected, alarms: page.alarms }, { name, injected: [], alarms: [] });
}

/** Each place must raise an alarm of this kind behind a proxy that removes the escaping. */
async function assertAlarms(browser, proxy, places, kind) {
  for (const { name, visit } of places) {
    const page = await openPage(browser, proxy);
    const assertAlarm = () =>
      assert.ok(
        page.alarms.some((alarm) => alarm.kind === kind),
        `${name}: no alarm`,
      );
    await eventually(async () => {
      await visit(page);
      await eventually(assertAlarm, REVISIT_MS);
    });
    await page.context().close();
  }
}

/** Runs in a page of another origin. Sends each change in four ways, and returns what it could read. */
async function attack({ url, changes }) {
  const read = [];
  const send = (path, options) =>
    fetch(url + path, { credentials: "include", ...options }).then(
      async (response) => read.push(await response.text()),
      () => {},
    );
  const submit = (path, fields, enctype) =>
    new Promise((resolve) => {
      const add = (parent, name, properties) =>
        parent.appendChild(Object.assign(document.createElement(name), properties));
      const frame = add(document.body, "iframe", { name: `frame-${Math.random()}` });
      const form = add(document.body, "form", { method: "post", action: url + path, target: frame.name, enctype });
      for (const [name, value] of Object.entries(fields)) add(form, "input", { name, value });
      frame.onload = () => resolve(frame.remove());
      form.submit();
    });
  for (const { form, api } of changes) {
    const json = { method: "POST", body: JSON.stringify(api[1]) };
    await Promise.all([
      submit(...form, "application/x-www-form-urlencoded"),
      send(form[0], { method: "POST", mode: "no-cors", body: new URLSearchParams(form[1]) }),
      send(api[0], { ...json, mode: "no-cors" }),
      send(api[0], { ...json, headers: { "content-type": "application/json" } }),
    ]);
  }
  for (const path of ["/topics", "/api/v1/topics", "/api/v1/topics/hostile/records"]) await send(path);
  return read.filter((text) => text !== "");
}

/** Everything that the changes of `changesOf(name)` would change, but for the password. */
async function stateOf({ client, url }, name) {
  const { admin } = client;
  const any = { resourceType: 1, resourcePatternType: 1, operation: 1, permissionType: 1, principal: `User:${name}` };
  const settings = { resources: [{ type: kafkajs.ConfigResourceTypes.TOPIC, name, configNames: ["retention.ms"] }] };
  const [{ partitions }] = (await admin.fetchTopicMetadata({ topics: [name] })).topics;
  return {
    topics: (await admin.listTopics()).sort(),
    replicas: partitions.map(({ replicas }) => replicas),
    ends: await client.ends(name),
    settings: (await admin.describeConfigs(settings)).resources,
    committed: await client.committed(name, name),
    acls: (await admin.describeAcls(any)).resources,
    users: await (await callApi(url, ["/api/v1/users"])).json(),
    starts: (await admin.fetchTopicOffsets(name)).map(({ low }) => low),
    quotas: await (await callApi(url, ["/api/v1/quotas"])).json(),
    subjects: await (await callApi(url, ["/api/v1/subjects"])).json(),
  };
}

check("hostile records, names and origins", async ({ browser, step }) => {
  const cluster = await startCluster({ hasConsole: true, hasAudit: true, resources: [] });
  const { client, url } = cluster;
  await prepareChanges(client, "victim");
  const everyList = lists(client, await prepare(cluster));
  const page = await openPage(browser, { url });

  await step(
    `${HOSTILE.length} hostile texts appear as text, nothing runs, and the policy is not violated`,
    async () => {
      for (const each of [...everyList, ...(isShort ? [BREAKS_OUT] : HOSTILE).flatMap(pagesOf)])
        await assertHarmless(page, each);
    },
  );

  await step("the link of each group leads to that group", async () => {
    await page.goto("/groups");
    const links = page.getByRole("table", { name: "Groups" }).getByRole("rowheader").getByRole("link");
    for (const [name, href] of await links.evaluateAll((all) => all.map((link) => [link.textContent, link.href]))) {
      assert.deepEqual([new URL(href).pathname, ...new URL(href).searchParams], ["/group", ["name", name]]);
    }
  });

  await step("a browser downloads a value, and does not show it", async () => {
    await page.goto("/topics/hostile/records/0/1");
    const [download] = await Promise.all([page.waitForEvent("download"), page.getByText("Download value").click()]);
    assert.equal(String(Buffer.concat(await (await download.createReadStream()).toArray())), HOSTILE[1]);
    assert.deepEqual(page.alarms, []);
  });

  const controls = isShort ? everyList.slice(0, 2) : [...everyList, ...pagesOf(BREAKS_OUT)];
  await step(
    `without escaping, the browser reports a violation of the policy in ${controls.length} places`,
    async () => {
      await assertAlarms(browser, await startProxy(url, { removesEscaping: true }), controls, "policy");
    },
  );
  await step(`without escaping and policy, a script runs in ${controls.length} places`, async () => {
    await assertAlarms(
      browser,
      await startProxy(url, { removesEscaping: true, removesPolicy: true }),
      controls,
      "script",
    );
  });

  const redrive = {
    label: "Redrive",
    form: ["/group/redrive?name=victim", { filter: "" }],
    api: ["/api/v1/changes/redrive", { name: "victim" }],
  };
  const deleted = { name: "victim", id: "7".repeat(32) };
  const restore = {
    label: "Restore topic",
    form: [`/backup/restore?${new URLSearchParams(deleted)}`, { newName: "victim-old" }],
    api: ["/api/v1/changes/restore-topic", { topic: deleted, newName: "victim-old" }],
  };
  const purge = {
    label: "Purge topic",
    form: [`/backup/purge?${new URLSearchParams(deleted)}`, { confirm: "victim" }],
    api: ["/api/v1/changes/purge-topic", deleted],
  };
  const changes = [redrive, restore, purge, ...changesOf("victim")];
  await step("the list of changes has each change of the API", async () => {
    const { paths } = await (await callApi(url, ["/api/v1/openapi.json"])).json();
    const posts = Object.keys(paths).filter((path) => paths[path].post && !path.endsWith("preview"));
    const last = (path) => path.split("/").at(-1);
    assert.deepEqual(new Set(changes.map(({ api }) => last(api[0]))), new Set(posts.map(last)));
  });

  const attacker = await serve((_, response) =>
    response.setHeader("content-type", "text/html").end("<body>Another page"),
  );
  // Browsers send the console's cookies to another port of localhost, but not to another site.
  for (const host of isShort ? ["localhost"] : ["localhost", "evil.test"]) {
    await step(
      `a page of ${host} on another port tries ${changes.length} changes in 4 ways, and reads nothing`,
      async () => {
        const [before, proxy] = [await stateOf(cluster, "victim"), await startProxy(url)];
        const other = await openPage(browser);
        await other.goto(`http://${host}:${attacker.port}`);
        assert.deepEqual(await other.evaluate(attack, { url: proxy.url, changes }), []);
        // The console has refused them, and not the browser. Of the fourth way it gets only the CORS preflight.
        const posts = () => proxy.requests.filter(({ method }) => method === "POST");
        await eventually(() => assert.equal(posts().length, 3 * changes.length));
        assert.deepEqual(
          proxy.requests.filter(({ status }) => status !== 403),
          [],
        );
        assert.deepEqual(await stateOf(cluster, "victim"), before);
        await other.context().close();
      },
    );
  }

  await step("a name that leads to the console's address (DNS rebinding) neither reads nor changes", async () => {
    const before = await stateOf(cluster, "victim");
    const other = await openPage(browser, { url: url.replace(/localhost|127.0.0.1/, "evil.test") });
    for (const path of ["/topics", "/api/v1/topics"]) {
      const response = await other.goto(path);
      assert.deepEqual([response.status(), (await response.text()).includes("victim")], [403, false]);
    }
    // The open page has the origin that the attacker's page would have.
    for (const { label, form } of changes) assert.equal(await submitForm(other, form), 403, label);
    assert.deepEqual(await stateOf(cluster, "victim"), before);
  });

  await step("from the console's own page, the same forms make their changes", async () => {
    await page.goto("/brokers");
    for (const { label, form } of changes) {
      const status = await submitForm(page, form);
      // No move lasts long enough to be cancelled, the group is not a queue, and the cluster keeps no deleted topic.
      const hasNoObject = ["Cancel move", "Redrive", "Restore topic", "Purge topic"].includes(label);
      assert.ok(hasNoObject ? status !== 403 : status === 303, `${label}: status ${status}`);
    }
    await eventually(async () => assert.ok(!(await client.admin.listTopics()).includes("victim")));
  });
});
