// SPDX-License-Identifier: Apache-2.0
// Three accounts with different ACLs: pages and API show and allow what Kafka's tools do for the same account.
// The tools decide what is expected. They must allow each action to some account, and refuse it to another.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { OAUTH_CLASSES, OAUTH_LISTENER, scramSettings, startTools, writeProperties } from "./harness/apache-kafka.js";
import { logIn, openPage } from "./harness/browser.js";
import { callApi, changesOf, prepareChanges, submitForm } from "./harness/changes.js";
import { check, scratch } from "./harness/check.js";
import { startCluster, startConsole } from "./harness/cluster.js";
import { freePort } from "./harness/programs.js";
import { startProvider } from "./harness/provider.js";
import { eventually } from "./harness/waiting.js";

const TOPICS = ["shop-orders", "shop-payments", "staff-salaries"];
const GROUPS = ["shop-billing", "staff-payroll"];
const PASSWORD = "secret-of-a-check";
const TOKEN_FILE = join(scratch, "token");
const CLUSTER = ["CLUSTER", "kafka-cluster"];

const ACLS = {
  analyst: [
    ["ALLOW", "READ", "TOPIC", "shop-"],
    ["DENY", "READ", "TOPIC", "shop-payments"],
    ["ALLOW", "READ", "GROUP", "shop-"],
    ["DENY", "READ", "GROUP", "only-in-an-acl"],
  ],
  developer: [
    ...["WRITE", "CREATE", "ALTER", "ALTER_CONFIGS"].map((operation) => ["ALLOW", operation, "TOPIC", "shop-"]),
    ["ALLOW", "DESCRIBE", "TOPIC", "staff-salaries"],
  ],
  // Logs in through the provider.
  operator: [
    ["ALLOW", "ALL", "TOPIC", "*"],
    ["ALLOW", "ALL", "GROUP", "*"],
    ["ALLOW", "ALL", ...CLUSTER],
  ],
  // The console's own account, which sees more than two of its visitors.
  console: [
    ["ALLOW", "DESCRIBE", "TOPIC", "*"],
    ["ALLOW", "DESCRIBE", "GROUP", "*"],
    ["ALLOW", "DESCRIBE", ...CLUSTER],
  ],
};

const OAUTH_SETTINGS = {
  ...OAUTH_LISTENER,
  "sasl.jaas.config": `${OAUTH_CLASSES}LoginModule required;`,
  "sasl.login.callback.handler.class": `${OAUTH_CLASSES}LoginCallbackHandler`,
  "sasl.oauthbearer.token.endpoint.url": pathToFileURL(TOKEN_FILE),
};

async function prepare({ client, listeners }, tool) {
  await client.createTopics(TOPICS, { partitions: 1 });
  for (const topic of TOPICS) await client.write(topic, [{ value: `content of ${topic}` }]);
  for (const group of GROUPS) await client.reportTable(group, "shop-orders", { location: `/${group}` });
  await client.createAcls(
    Object.entries(ACLS).flatMap(([name, rules]) => rules.map((rule) => [`User:${name}`, ...rule])),
  );
  for (const name of ["analyst", "developer", "console"]) {
    const user = [
      "--entity-type",
      "users",
      "--entity-name",
      name,
      "--add-config",
      `SCRAM-SHA-512=[password=${PASSWORD}]`,
    ];
    const { status, errors } = await tool("configs", ["--bootstrap-server", listeners.open, "--alter", ...user]);
    assert.equal(status, 0, errors);
  }
}

async function logInThroughProvider(page, name) {
  await page.goto("/topics");
  await page.getByRole("link", { name: "Log in with single sign-on" }).click();
  await page.getByPlaceholder("Enter any login").fill(name);
  await page.getByPlaceholder("and password").fill(PASSWORD);
  await page.getByRole("button", { name: "Sign-in" }).click();
  await page.getByRole("button", { name: "Continue" }).click();
}

/** What can be seen. Each has a `tool`, a `page` and an `api`, and the `words` to look for in their results. */
const READS = [
  { label: "topics", words: TOPICS, tool: ["topics", ["--list"]], page: "/topics", api: "/topics" },
  { label: "groups", words: GROUPS, tool: ["consumer-groups", ["--list"]], page: "/groups", api: "/groups" },
  { label: "tables", words: GROUPS, tool: ["consumer-groups", ["--list"]], page: "/tables", api: "/tables" },
  { label: "ACLs", words: ["only-in-an-acl"], tool: ["acls", ["--list"]], page: "/users", api: "/acls" },
  {
    label: "users",
    words: ["SCRAM-SHA-512"],
    tool: ["configs", ["--describe", "--entity-type", "users"]],
    page: "/users",
    api: "/users",
  },
  ...GROUPS.map((group) => ({
    label: `offsets of ${group}`,
    words: ["shop-orders"],
    tool: ["consumer-groups", ["--describe", "--group", group]],
    page: `/group?name=${group}`,
    api: `/group?name=${group}`,
  })),
  ...TOPICS.flatMap((topic) => [
    {
      label: `records of ${topic}`,
      words: [`content of ${topic}`],
      tool: [
        "console-consumer",
        ["--topic", topic, "--partition", "0", "--offset", "0", "--max-messages", "1", "--timeout-ms", "60000"],
      ],
      page: `/topics/${topic}`,
      api: `/topics/${topic}/records`,
    },
    {
      label: `settings of ${topic}`,
      words: ["segment.bytes"],
      tool: ["configs", ["--describe", "--all", "--topic", topic]],
      page: `/topics/${topic}/settings`,
      api: `/topics/${topic}/settings`,
    },
  ]),
];

/** Returns for each read what tool, page and API show. */
async function compareReads({ page, tool, api }) {
  const seen = {};
  for (const read of READS) {
    await page.goto(read.page);
    const { output } = await tool(...read.tool);
    const texts = {
      tool: output,
      page: await page.getByRole("main").textContent(),
      api: await (await api([`/api/v1${read.api}`])).text(),
    };
    seen[read.label] = {};
    for (const [way, text] of Object.entries(texts)) {
      seen[read.label][way] = read.words.filter((word) => text.includes(word)).join(", ") || "refused";
    }
  }
  return seen;
}

function verdictOfTool({ status, output, errors }) {
  if (/Authoriz|not authorized/i.test(output + errors)) return "refused";
  return status === 0 && !/error|failed/i.test(output) ? "allowed" : `failed: ${output} ${errors}`;
}

const verdictOfStatus = (status) => (status < 400 ? "allowed" : status === 403 ? "refused" : `status ${status}`);

/** For each change: whether tool, form and API make it, each to objects of its own, and whether a page links to it. */
async function compareChanges({ name, page, tool, api }, client) {
  const names = ["tool", "form", "api"].map((way) => `shop-${name}-${way}`);
  for (const each of names) await prepareChanges(client, each);
  const [byTool, byForm, byApi] = names.map(changesOf);
  const seen = {};
  for (const [index, { label, page: linkingPage, form }] of byForm.entries()) {
    if (!byTool[index].tool) continue;
    await page.goto(linkingPage ?? "/brokers");
    const isLinked = (await page.getByRole("link", { name: label, exact: true }).count()) > 0;
    seen[label] = {
      tool: verdictOfTool(await tool(...byTool[index].tool)),
      form: verdictOfStatus(await submitForm(page, form)),
      api: verdictOfStatus((await api(byApi[index].api)).status),
      ...(linkingPage && { link: isLinked ? "allowed" : "refused" }),
    };
  }
  return seen;
}

/** Pages that use what the console has collected with its own account must not name what the visitor cannot list. */
async function assertNothingLeaks({ page, api }, seen) {
  const hidden = [...TOPICS, ...GROUPS].filter((name) => !`${seen.topics.tool} ${seen.groups.tool}`.includes(name));
  for (const path of [
    "/",
    "/topics",
    "/groups",
    "/topics/shop-orders/groups",
    "/tables",
    "/topics/shop-orders/tables",
    "/brokers",
    "/brokers/0",
    "/brokers/1",
    "/traffic",
    "/backup",
    "/mirrors",
  ]) {
    await page.goto(path);
    const texts = (await page.content()) + (await (await api([`/api/v1${path === "/" ? "/health" : path}`])).text());
    assert.deepEqual(
      hidden.filter((name) => texts.includes(name)),
      [],
      `${path} has hidden names`,
    );
  }
}

check("pages and API show and allow what Kafka's tools do", async ({ browser, step }) => {
  const oidcPort = await freePort();
  const provider = await startProvider(`http://localhost:${oidcPort}`);
  const cluster = await startCluster({ oauth: provider.oauth, settings: { "auto.create.topics.enable": false } });
  const { listeners, client } = cluster;
  const runTool = await startTools(pathToFileURL(TOKEN_FILE));
  await prepare(cluster, runTool);

  // A listener has one mechanism, so each way to log in has its console.
  const options = (name, settings) => [
    "--login",
    "--allow-changes",
    `--command-config=${writeProperties(name, settings)}`,
  ];
  const withPasswords = await startConsole(listeners.scram, options("console", scramSettings("console", PASSWORD)));
  const secretFile = join(scratch, "client-secret");
  writeFileSync(secretFile, provider.client.client_secret);
  const oidc = [
    `--oidc-issuer=${provider.oauth.issuer}`,
    "--oidc-client-id=console",
    `--oidc-client-secret-file=${secretFile}`,
  ];
  const withProvider = await startConsole(listeners.oauth, [...options("oidc", OAUTH_LISTENER), ...oidc], oidcPort);

  await step("without a login, and with a wrong password, nothing is shown", async () => {
    const page = await openPage(browser, withPasswords);
    await logIn(page, "analyst", "wrong");
    await page.getByRole("alert").waitFor();
    await page.goto("/topics/shop-orders");
    assert.equal(new URL(page.url()).pathname, "/login");
    const wrong = [
      [withPasswords, `Basic ${btoa("analyst:wrong")}`],
      [withProvider, "Bearer a.b.c"],
    ];
    for (const [{ url }, authorization] of wrong) {
      for (const headers of [{}, { authorization }])
        assert.equal((await callApi(url, ["/api/v1/topics"], headers)).status, 401);
    }
    await page.context().close();
  });

  const byTools = {};
  for (const name of ["analyst", "developer", "operator"]) {
    const usesProvider = name === "operator";
    await step(`${name}, who logs in ${usesProvider ? "through oidc-provider" : "with SCRAM"}`, async () => {
      const { url } = usesProvider ? withProvider : withPasswords;
      const page = await openPage(browser, { url });
      await (usesProvider ? logInThroughProvider(page, name) : logIn(page, name, PASSWORD));
      await page.getByRole("heading", { name: "Topics", level: 1 }).waitFor();
      await page.getByRole("banner").getByText(name).waitFor();
      if (usesProvider) writeFileSync(TOKEN_FILE, provider.lastAccessToken);
      const authorization = usesProvider
        ? `Bearer ${provider.lastAccessToken}`
        : `Basic ${btoa(`${name}:${PASSWORD}`)}`;
      const settings = writeProperties(name, usesProvider ? OAUTH_SETTINGS : scramSettings(name, PASSWORD));
      const connection = [
        "--bootstrap-server",
        listeners[usesProvider ? "oauth" : "scram"],
        "--command-config",
        settings,
      ];
      const account = {
        name,
        page,
        tool: (tool, args, input) => runTool(tool, [...connection, ...args], input),
        api: (call) => callApi(url, call, { authorization }),
      };
      const seen = await compareReads(account);
      await assertNothingLeaks(account, seen);
      Object.assign(seen, await compareChanges(account, client));
      for (const [label, { tool }] of Object.entries(seen)) (byTools[label] ??= {})[name] = tool;
      const differences = Object.entries(seen).filter(([, ways]) => new Set(Object.values(ways)).size > 1);
      assert.deepEqual(Object.fromEntries(differences), {});
      assert.deepEqual(page.alarms, []);

      await page.getByRole("button", { name: "Log out" }).click();
      await eventually(() => assert.equal(new URL(page.url()).pathname, "/login"));
      await page.goto("/topics");
      assert.equal(new URL(page.url()).pathname, "/login");
      await page.context().close();
    });
  }

  await step("the tools give the accounts different results for each action", () => {
    console.table(byTools);
    assert.deepEqual(
      Object.keys(byTools).filter((label) => new Set(Object.values(byTools[label])).size < 2),
      [],
    );
  });
});
