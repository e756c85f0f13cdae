// SPDX-License-Identifier: Apache-2.0
// The forms for schemas, queues, records, tiered storage and quotas. An account without the permission tries each change
// first, and nothing changes. Then an administrator makes it. Objects of resources get YAML instead of a change.

import assert from "node:assert/strict";
import { renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { logIn, openPage } from "./harness/browser.js";
import { callApi, submitForm } from "./harness/changes.js";
import { check, isShort, results, scratch } from "./harness/check.js";
import { startCluster } from "./harness/cluster.js";
import { faultsInViews, VIEWS } from "./harness/layout.js";
import { freePort, run } from "./harness/programs.js";
import { startProvider } from "./harness/provider.js";
import { eventually } from "./harness/waiting.js";

const PASSWORD = "secret-of-a-check";
const basic = (name) => ({ authorization: `Basic ${btoa(`${name}:${PASSWORD}`)}` });
const resource = (kind, name, spec) => ({
  ...{ apiVersion: "odradek.dev/v1alpha1", kind, metadata: { name } },
  spec: { clusterRef: { name: "checks" }, ...spec },
});
function user(name, onCluster, onOthers) {
  const others = ["topic", "group"].map((type) => ({ resource: { type, name: "*" }, operations: onOthers }));
  return resource("User", name, {
    authentication: { type: "scram-sha-512", password: { secretKeyRef: { name: "passwords", key: "all" } } },
    authorization: { type: "simple", acls: [{ resource: { type: "cluster" }, operations: onCluster }, ...others] },
    quotas: { producerByteRate: 104857600 },
  });
}
/** The commands that the console shows use the account of the first user. */
const RESOURCES = [
  { apiVersion: "v1", kind: "Secret", metadata: { name: "passwords" }, stringData: { all: PASSWORD } },
  user("admin", ["All"], ["All"]),
  user("reader", ["Describe", "DescribeConfigs"], ["Read", "DescribeConfigs"]),
  resource("Topic", "managed", { partitions: 1 }),
  resource("Group", "managed", { queueTopics: ["managed"], config: { "share.delivery.count.limit": 7 } }),
];
/** None of them is a built-in default, so a form must have asked the brokers. */
const DEFAULTS = { "num.partitions": 2, "log.retention.hours": 48, "group.share.delivery.count.limit": 4 };

const schema = (...fields) => JSON.stringify({ type: "record", name: "Order", fields }, null, 2);
const ID = { name: "id", type: "long" };

/**
 * The changes, in an order in which they succeed. `page` has the `link` to the form, `fields` are filled in by their labels,
 * and `state` returns what the change makes `expected`. With `isOffered`, the console cannot know the permission in advance.
 */
function changesOf({ client, registry, url }, odradek) {
  const ofRegistry = async (path) => (await fetch(`${registry}${path}`, { headers: basic("admin") })).json();
  const own = async (...words) => {
    const settings = await odradek(...words);
    return Object.fromEntries(settings.filter(({ changed }) => changed).map(({ name, value }) => [name, value]));
  };
  const queue = async () => {
    const settings = await own("group", "settings", "mailers");
    const names = ["share.delivery.count.limit", "share.record.lock.duration.ms", "errors.deadletterqueue.topic.name"];
    return names.map((name) => settings[name]);
  };
  const quotas = async () => {
    const all = await (await callApi(url, ["/api/v1/quotas"], basic("admin"))).json();
    return all.filter(({ entity }) => entity[0].name === "shop");
  };
  const entity = [
    { kind: "user", name: "shop" },
    { kind: "client-id", name: null },
  ];
  const ofShop = "the quota of user shop with the default client-id";
  const quotaUrl = (verb) => `/${verb}-quota?scope=user%20default-client-id&user=shop`;
  return [
    {
      ...{ label: "Register schema", page: "/schemas", isOffered: true },
      fields: { Subject: "orders-value", Schema: schema(ID) },
      command: /^odradek schema register orders-value schema.avsc --registry http/,
      form: ["/register-schema", { subject: "orders-value", schema: schema(ID) }],
      api: ["register-schema", { subject: "orders-value", schema: schema(ID) }],
      confirmation: "The schema is version 1 of subject orders-value, with id 1.",
      state: () => ofRegistry("/subjects"),
      expected: ["orders-value"],
    },
    {
      ...{ label: "Set compatibility", page: "/schema?subject=orders-value", isOffered: true },
      fields: { Compatibility: "FULL" },
      command: /^odradek schema compatibility orders-value --set FULL --registry http/,
      form: ["/schema/compatibility?subject=orders-value", { level: "FULL" }],
      api: ["set-compatibility", { subject: "orders-value", level: "FULL" }],
      confirmation: "The compatibility level of subject orders-value is now FULL.",
      state: async () => (await ofRegistry("/config/orders-value?defaultToGlobal=true")).compatibilityLevel,
      expected: "FULL",
    },
    {
      ...{ label: "Create queue", page: "/queues", isOffered: true },
      defaults: { Partitions: "Default: 2", Attempts: "Default: 4", "Lock duration": "Default: 30 s" },
      fields: { Name: "mailers", Topic: "emails", Attempts: "3" },
      command: /^odradek queue create mailers --topic emails --set share.delivery.count.limit=3 /,
      form: ["/create-queue", { name: "mailers", topic: "emails" }],
      api: ["create-queue", { name: "mailers", topic: "emails" }],
      confirmation: "Created queue mailers. Its jobs are in topic emails, and its dead letters in dlq.emails.",
      state: async () => [await queue(), (await client.admin.listTopics()).filter((it) => /emails/.test(it)).sort()],
      expected: [
        ["3", undefined, "dlq.emails"],
        ["dlq.emails", "emails"],
      ],
    },
    {
      ...{ label: "Change settings", page: "/group?name=mailers" },
      defaults: { Attempts: "Default: 4" },
      fields: { Attempts: "", "Lock duration": "45" },
      command: /alter mailers --set share.record.lock.duration.ms=45000 --unset share.delivery.count.limit --c/,
      form: ["/group/change-settings?name=mailers", { settings: "share.record.lock.duration.ms=45000" }],
      api: ["alter-group", { name: "mailers", set: { "share.record.lock.duration.ms": "45s" } }],
      confirmation: "Changed the settings of group mailers.",
      state: queue,
      expected: [undefined, "45000", "dlq.emails"],
    },
    {
      ...{ label: "Empty topic", page: "/topics/orders/settings" },
      text: /all records of topic orders, at present up to 3 records.*cannot be undone/,
      fields: { "Name of the topic": "orders" },
      command: /^odradek topic trim orders --before end /,
      form: ["/topics/orders/empty", { confirm: "orders" }],
      api: ["empty-topic", { name: "orders" }],
      confirmation: "Emptied topic orders, which had up to 3 records.",
      state: async () => (await client.admin.fetchTopicOffsets("orders")).map(({ low, high }) => [low, high]),
      expected: [["3", "3"]],
    },
    {
      ...{ label: "Enable tiered storage", page: "/topics/archive/settings" },
      defaults: { "Local retention time": "Default: as the retention" },
      fields: { "Local retention time": "1", "Unit of local retention time": "seconds" },
      command: /^odradek topic alter archive --set local.retention.ms=1000 --set remote.storage.enable=true /,
      form: ["/topics/archive/enable-tiering", {}],
      api: ["alter-topic", { name: "archive", set: { "remote.storage.enable": "true" } }],
      confirmation: "Changed the settings of topic archive.",
      state: async () => (await odradek("topic", "describe", "archive")).settings,
      expected: { "local.retention.ms": "1000", "remote.storage.enable": "true" },
    },
    {
      ...{ label: "Set quota", page: "/users" },
      fields: { "Applies to": "user default-client-id", User: "shop", "Produce rate": "1 MiB/s", "Request time": "50" },
      command: /^odradek quota alter --user shop --default-client-id --set 'producer_byte_rate=1 MiB\/s' --set request/,
      form: ["/set-quota", { scope: "user", user: "shop", producer_byte_rate: "1" }],
      api: ["alter-quota", { entity, set: { producer_byte_rate: "1MiB/s" } }],
      confirmation: `Set ${ofShop}.`,
      state: quotas,
      expected: [{ entity, limits: { producer_byte_rate: 1048576, request_percentage: 50 } }],
    },
    {
      ...{ label: "Change quota", page: "/user?name=shop", link: `Change ${ofShop}` },
      fields: { "Consume rate": "2 KiB/s", "Request time": "" },
      command: /--default-client-id --set 'consumer_byte_rate=2 KiB\/s' --unset request_percentage --c/,
      form: [quotaUrl("change"), { consumer_byte_rate: "1" }],
      api: ["alter-quota", { entity, unset: ["request_percentage"] }],
      confirmation: `Set ${ofShop}.`,
      state: quotas,
      expected: [{ entity, limits: { producer_byte_rate: 1048576, consumer_byte_rate: 2048 } }],
    },
    {
      ...{ label: "Remove quota", page: "/users", link: `Remove ${ofShop}` },
      text: /Produce rate.*1.0 MiB\/s.*These limits end at once/,
      fields: {},
      command: /--default-client-id --unset consumer_byte_rate --unset producer_byte_rate --c/,
      form: [quotaUrl("remove"), { before: "producer_byte_rate=1" }],
      api: ["alter-quota", { entity, unset: ["producer_byte_rate"] }],
      confirmation: /Removed the quota of user shop.*Undo.*consumer_byte_rate=2048 --set producer_byte_rate=1048576/,
      state: quotas,
      expected: [],
    },
  ];
}

const field = (page, label) => page.getByLabel(label, { exact: true });
const link = (page, name) => page.getByRole("main").getByRole("link", { name, exact: true });
const follow = (page, locator) => Promise.all([page.waitForEvent("load"), locator.click()]);
const submit = (page, name) => follow(page, page.getByRole("button", { name, exact: true }));
const untilCommand = (page, text) => page.locator("#command pre", { hasText: text }).waitFor();

async function fill(page, fields) {
  for (const [label, value] of Object.entries(fields)) {
    const isList = await field(page, label).evaluate((element) => element.tagName === "SELECT");
    await (isList ? field(page, label).selectOption(value) : field(page, label).fill(value));
  }
}

async function assertDefaults(page, defaults = {}) {
  for (const [label, text] of Object.entries(defaults))
    assert.equal(await field(page, label).getAttribute("placeholder"), text, label);
}

/** Keeps screenshots of the page, which must have no fault of layout or accessibility. */
async function examine(page, name) {
  const prefix = join(results, name.toLowerCase().replaceAll(" ", "-"));
  const faults = await faultsInViews(page, prefix, isShort ? [VIEWS[2]] : VIEWS.slice(1, 3));
  assert.deepEqual([...faults, ...page.alarms.splice(0).map(({ text }) => text)], []);
}

check("each form makes its change only for an account with the permission", async ({ browser, step }) => {
  const { oauth } = await startProvider(`http://localhost:${await freePort()}`);
  const settings = { ...DEFAULTS, "remote.log.upload.interval.ms": 1000, "share.coordinator.state.topic.num.partitions": 1 };
  const cluster = await startCluster({ oauth, resources: RESOURCES, settings, hasConsole: true, hasAudit: true });
  const { client, url } = cluster;
  const program = (...words) => run(process.env.ODRADEK_BIN, [...words, `--bootstrap-server=${cluster.listeners.open}`]);
  const odradek = async (...words) => JSON.parse(await program(...words, "--output=json"));
  await client.createTopics(["orders", "archive"], { partitions: 1 });
  for (const topic of ["orders", "archive", "managed"])
    await client.write(topic, [{ value: "a" }, { value: "b" }, { value: "c" }]);

  const [admin, reader] = [await openPage(browser, { url }), await openPage(browser, { url })];
  for (const [name, page] of Object.entries({ admin, reader })) {
    // A live part that is replaced would take the elements away from axe-core.
    await page.route("**", (route) => route.request().headers()["odradek-refresh"] || route.continue());
    await logIn(page, name, PASSWORD);
    await page.getByRole("heading", { name: "Topics", level: 1 }).waitFor();
  }
  const change = (name, [operation, body]) => callApi(url, [`/api/v1/changes/${operation}`, body], basic(name));

  const changes = changesOf(cluster, odradek);
  for (const each of changes) {
    await step(`${each.label}: refused for an account that may only read`, async () => {
      const before = await each.state();
      assert.notDeepEqual(before, each.expected);
      assert.equal((await reader.goto(each.page)).status(), 200);
      assert.equal(await link(reader, each.link ?? each.label).count(), each.isOffered ? 1 : 0);
      if (each.isOffered) {
        await follow(reader, link(reader, each.label));
        await fill(reader, each.fields);
        await submit(reader, each.label);
        assert.match(await reader.getByRole("alert").textContent(), /ACL|permission|denied/i);
      } else {
        assert.equal((await reader.goto(each.form[0])).status(), 403);
      }
      await reader.screenshot({ path: join(results, `refused-${changes.indexOf(each)}.png`) });
      assert.deepEqual([await submitForm(reader, each.form), (await change("reader", each.api)).status], [403, 403]);
      assert.deepEqual(await each.state(), before);
    });
    await step(`${each.label}: made by an administrator`, async () => {
      await admin.goto(each.page);
      await follow(admin, link(admin, each.link ?? each.label));
      await assertDefaults(admin, each.defaults);
      if (each.text) assert.match(await admin.getByRole("form").textContent(), each.text);
      await fill(admin, each.fields);
      await untilCommand(admin, each.command);
      await examine(admin, each.label);
      await submit(admin, each.label);
      await admin.locator("#confirmation", { hasText: each.confirmation }).waitFor();
      await admin.screenshot({ path: join(results, `made-${changes.indexOf(each)}.png`) });
      await eventually(async () => assert.deepEqual(await each.state(), each.expected));
    });
  }

  await step("the API makes the same changes, and the audit log names the console", async () => {
    for (const { label, api } of changes) {
      const response = await change("admin", api);
      assert.ok(response.ok, `${label}: ${await response.text()}`);
    }
    for (const action of ["DeleteRecords", "AlterClientQuotas", "IncrementalAlterConfigs", "CreateTopics"]) {
      await eventually(async () => {
        const events = await (await callApi(url, ["/api/v1/audit?user=admin"], basic("admin"))).text();
        assert.match(events, new RegExp(`"action":"${action}"[^}]*"via":"console `));
      });
    }
  });

  await step("an incompatible schema is explained and kept, and the shown command registers a compatible one", async () => {
    await admin.goto("/schema?subject=orders-value");
    await follow(admin, link(admin, "Register new version"));
    assert.deepEqual(JSON.parse(await field(admin, "Schema").inputValue()), JSON.parse(schema(ID)));
    const wrong = schema(ID, { name: "total", type: "double" });
    await fill(admin, { Schema: wrong });
    await submit(admin, "Register schema");
    assert.match(await admin.getByRole("alert").textContent(), /not compatible with orders-value.*FULL.*total/);
    assert.equal(await field(admin, "Schema").inputValue(), wrong);
    await examine(admin, "incompatible schema");
    writeFileSync(join(scratch, "schema.avsc"), schema(ID, { name: "total", type: "double", default: 0 }));
    const command = (await admin.locator("#command pre").textContent()).replace(/^odradek/, '"$0"');
    assert.match(await run("bash", ["-c", `cd "$1" && ${command}`, process.env.ODRADEK_BIN, scratch]), /is version 2/);
  });

  await step("the forms ask before records or failed jobs are lost", async () => {
    await client.write("orders", [{ value: "d" }]);
    await admin.goto("/topics/orders/empty");
    await fill(admin, { "Name of the topic": "order" });
    await submit(admin, "Empty topic");
    assert.match(await admin.getByRole("alert").textContent(), /not the name/);
    assert.equal((await client.admin.fetchTopicOffsets("orders"))[0].low, "3");
    await admin.goto("/group/change-settings?name=mailers");
    await fill(admin, { "Dead letter topic": "" });
    await submit(admin, "Change settings");
    assert.match(await admin.getByRole("alert").textContent(), /skips jobs.*Nothing was changed yet/);
    assert.equal((await odradek("queue", "describe", "mailers")).deadLetterTopic, "dlq.emails");
  });

  await step("the forms of a topic show the brokers' defaults, even where the topic has its own value", async () => {
    await admin.goto("/create-topic");
    const retention = { "Retention time": "Default: 2 d", "Retention size per partition": "Default: unlimited" };
    await assertDefaults(admin, { Partitions: "Default: 2", "Replication factor": "Default: 3", ...retention });
    assert.equal(await field(admin, "Cleanup policy").locator(":checked").textContent(), "Default: delete");
    await examine(admin, "create topic");
    await program("topic", "alter", "orders", "--set=retention.ms=864000000");
    await admin.goto("/topics/orders/change-settings");
    await assertDefaults(admin, retention);
  });

  await step("queues have a list, and a queue is not green while dead letters wait", async () => {
    const progress = async (path) => {
      await admin.goto(path);
      const status = admin.getByRole("row", { name: /^mailers (?!\.)/ }).locator(".status");
      return [await status.textContent(), await status.getAttribute("class")];
    };
    const untilProgress = async (expected) => {
      for (const path of ["/groups", "/queues"])
        await eventually(async () => assert.deepEqual(await progress(path), expected));
    };
    await client.commit("billing", "orders", [4]);
    await client.write("emails", [{ value: "wrong address" }]);
    await program("consume", "emails", "--queue=mailers", "--max-messages=1", "--acknowledge=reject");
    await untilProgress(["1 dead letter", "status warning"]);
    await examine(admin, "queues");
    await follow(admin, link(admin, "mailers"));
    await admin.getByRole("heading", { name: "1 dead letter" }).waitFor();
    await examine(admin, "queue with a dead letter");
    await program("queue", "purge", "mailers", "--dead", "--yes");
    await untilProgress(["Up to date", "status good"]);
    // Neither the consumer group nor the position of the redrives is a queue.
    assert.deepEqual((await admin.getByRole("rowheader").allTextContents()).sort(), ["mailers", "managed"]);
  });

  await step("for an object of a resource, the form shows YAML and nothing changes", async () => {
    const [group, quota] = ["/group/change-settings?name=managed", "/set-quota?user=reader"];
    const forms = [
      [group, { Attempts: "9" }, /kind: Group.*share.delivery.count.limit: 9/s],
      ["/create-queue?name=managed", { Topic: "other" }, /kind: Group.*queueTopics:\s+- managed\s+- other/s],
      ["/group/delete?name=managed", {}, /kind: Group.*deletionPolicy: Delete/s],
      ["/topics/managed/enable-tiering", {}, /kind: Topic.*remote.storage.enable: true/s],
      [quota, { "Consume rate": "1 MiB/s" }, /kind: User.*consumerByteRate: 1048576\s+producerByteRate: 104857600/s],
      ["/remove-quota?scope=user&user=reader", {}, /kind: User.*quotas: \{\}/s],
    ];
    for (const [index, [path, fields, yaml]] of forms.entries()) {
      await admin.goto(path);
      await admin.getByText(/belongs to the \w+ resource/).waitFor();
      await fill(admin, fields);
      await eventually(async () => assert.match(await admin.locator("#command pre").textContent(), yaml));
      await examine(admin, `resource ${index}`);
    }
    for (const call of [
      ["alter-group", { name: "managed", set: { "share.delivery.count.limit": "9" } }],
      ["create-queue", { name: "managed" }],
      ["delete-group", { name: "managed" }],
      ["alter-topic", { name: "managed", set: { "remote.storage.enable": "true" } }],
      ["alter-quota", { entity: [{ kind: "user", name: "reader" }], unset: ["producer_byte_rate"] }],
    ]) {
      const response = await change("admin", call);
      assert.deepEqual([response.status, /belongs to the/.test(await response.text())], [409, true], call[0]);
    }
    // A resource manages neither offsets nor records.
    for (const call of [
      ["reset-offsets", { group: "managed", target: { to: "end" } }],
      ["empty-topic", { name: "managed" }],
    ])
      assert.equal((await change("admin", call)).status, 200, call[0]);
  });

  if (isShort) return;
  await step("the tiered topic's deletion is not called final, and a failed bucket is named as the cause", async () => {
    await eventually(async () => {
      await admin.goto("/topics/archive/delete");
      assert.match(await admin.getByRole("form").textContent(), /The bucket keeps the uploaded records/);
      const [{ localStartOffset }] = (await odradek("topic", "describe", "archive")).partitions;
      assert.equal(localStartOffset, 3);
    });
    const bucket = fileURLToPath(cluster.bucket);
    renameSync(bucket, `${bucket}-away`);
    await admin.goto("/topics/archive");
    assert.match(await admin.getByRole("main").textContent(), /only in the bucket/);
    await admin.screenshot({ path: join(results, "failed-bucket.png") });
  });
});
