// SPDX-License-Identifier: Apache-2.0
// People log in at a real Keycloak, and the role of their team decides what the brokers, the console, the schema
// registry and the REST proxy allow them. This is `make check-keycloak`.

import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { OAUTH_LISTENER, writeProperties } from "./harness/apache-kafka.js";
import { openPage } from "./harness/browser.js";
import { submitForm } from "./harness/changes.js";
import { check, scratch } from "./harness/check.js";
import { connect, kafkajs } from "./harness/client.js";
import { startCluster, startConsole } from "./harness/cluster.js";
import { emailOf, startKeycloak, submitPassword, TOKEN_LIFETIME_MS } from "./harness/keycloak.js";
import { freePort, run, start } from "./harness/programs.js";
import { follow, readStatus } from "./harness/records-page.js";
import { eventually, PATIENCE_MS } from "./harness/waiting.js";

const odradek = process.env.ODRADEK_BIN;

/** The role of each team on the prefix `pay.`. */
const TEAMS = { payments: "Owner", checkout: "Writer", analysts: "Reader", support: "Viewer" };
/** Each person, with the actions that they may do on a topic with that prefix. */
const PEOPLE = [
  { name: "alice", groups: ["payments"], may: ["read", "write", "delete"] },
  { name: "bob", groups: ["auditors", "checkout"], may: ["read", "write"] },
  { name: "carol", groups: ["analysts"], may: ["read"] },
  { name: "dave", groups: ["support"], may: [] },
  // Keycloak leaves the claim out for a person without groups.
  { name: "erin", groups: [], may: [] },
];
/** Prepares and inspects the subjects, since the registry accepts only tokens. */
const ADMINISTRATOR = { name: "frank", groups: ["administrators"] };
const UNVERIFIED = { name: "mallory", groups: ["payments"], emailVerified: false };
const WAYS = ["broker", "console", "registry", "proxy"];
const ACTIONS = ["read", "write", "delete"];
const CONTENT = "the first record";
const SCHEMA = { schema: '"string"' };
/** A fetch or a login that began with a valid token may complete this long after the token has expired. */
const MARGIN_MS = 2000;

const principalOf = ({ name }) => `User:${emailOf(name)}`;

/** `odradek dev` skips Teams. So the operator's code expands each role for a User, whose ACLs the group then gets. */
const ROLE_HOLDERS = Object.entries(TEAMS).map(([name, role]) => ({
  ...{ apiVersion: "odradek.dev/v1alpha1", kind: "User", metadata: { name } },
  spec: {
    clusterRef: { name: "checks" },
    authentication: { type: "scram-sha-512" },
    authorization: { type: "simple", roles: [{ role, prefix: "pay." }] },
  },
}));

async function grantRoles({ admin, createAcls }) {
  for (const team of Object.keys(TEAMS)) {
    const acl = await eventually(async () => {
      const { resources } = await admin.describeAcls({
        principal: `User:${team}`,
        resourceType: kafkajs.AclResourceTypes.ANY,
        resourcePatternType: kafkajs.ResourcePatternTypes.ANY,
        operation: kafkajs.AclOperationTypes.ANY,
        permissionType: kafkajs.AclPermissionTypes.ANY,
      });
      assert.notEqual(resources.length, 0);
      return resources.flatMap(({ acls, ...resource }) => acls.map((each) => ({ ...resource, ...each })));
    });
    await admin.createAcls({ acl: acl.map((each) => ({ ...each, principal: `Group:${team}` })) });
  }
  await createAcls([
    ["Group:auditors", "ALLOW", "READ", "TOPIC", "__odradek_audit"],
    ["Group:administrators", "ALLOW", "ALL", "TOPIC", "*"],
  ]);
}

/** Starts the registry or the proxy. It has an account of its own, and its callers log in with their tokens. */
async function startService(name, listeners) {
  const login = writeProperties(name, { ...OAUTH_LISTENER, "bootstrap.servers": listeners.oauth });
  const child = start(name, odradek, [name, "-b", listeners.open, "--listen=127.0.0.1:0", `--login-config=${login}`]);
  return Object.assign(child, { url: /http:\/\/[^\s/]+/.exec(await child.nextLine())[0] });
}

async function startAll() {
  const port = await freePort();
  const keycloak = await startKeycloak([...PEOPLE, ADMINISTRATOR, UNVERIFIED], `http://localhost:${port}`);
  const settings = { "auto.create.topics.enable": false };
  const cluster = await startCluster({ oauth: keycloak.oauth, resources: ROLE_HOLDERS, hasAudit: true, settings });
  const { listeners, client } = cluster;
  await grantRoles(client);
  const secretFile = join(scratch, "client-secret");
  writeFileSync(secretFile, keycloak.consoleSecret);
  const options = [
    ...["--allow-changes", `--command-config=${writeProperties("console", OAUTH_LISTENER)}`],
    ...[`--oidc-issuer=${keycloak.oauth.issuer}`, "--oidc-client-id=console"],
    `--oidc-client-secret-file=${secretFile}`,
  ];
  return {
    ...{ keycloak, listeners, client, clusterId: (await client.admin.describeCluster()).clusterId },
    consoleUrl: (await startConsole(listeners.oauth, options, port)).url,
    registry: await startService("registry", listeners),
    proxy: await startService("rest-proxy", listeners),
    profile: writeProperties("profile", {
      ...{ ...OAUTH_LISTENER, "bootstrap.servers": listeners.oauth },
      ...{ "odradek.login.issuer": keycloak.oauth.issuer, "odradek.login.client.id": "odradek-cli" },
    }),
  };
}

/** A person with a browser and a home directory of their own. `start` and `run` execute `odradek` as this person. */
async function addPerson(browser, { consoleUrl, profile }, fields) {
  const { name } = fields;
  const command = (words) => [`XDG_STATE_HOME=${join(scratch, name)}`, odradek, ...words, "--command-config", profile];
  const person = {
    ...fields,
    page: await openPage(browser, { url: consoleUrl }),
    start: (...words) => start(`${name}-${words[0]}`, "env", command(words)),
    run: (words, input) => run("env", command(words), input),
    token: async () => (await person.run(["token"])).trim(),
  };
  return person;
}

/** Runs `odradek login`, and confirms its code in another browser than the one for the console. */
async function logInWithDeviceFlow(browser, person) {
  const login = person.start("login");
  const exited = once(login, "exit");
  const printed = login.nextLine().catch(() => null);
  const readErrors = () => readFileSync(login.log, "utf8");
  const url = await eventually(() => (/Open (\S+) and confirm/.exec(readErrors()) ?? assert.fail(readErrors()))[1]);
  const page = await openPage(browser);
  await page.goto(url);
  await submitPassword(page, person.name);
  await page.getByRole("button", { name: "Yes" }).click();
  await page.getByRole("heading", { name: "Device Login Successful" }).waitFor();
  await page.context().close();
  const [status] = await exited;
  return { status, output: await printed, errors: readErrors() };
}

async function logInToConsole({ name, page }) {
  await page.goto("/topics");
  await page.getByRole("link", { name: "Log in with single sign-on" }).click();
  await submitPassword(page, name);
}

function callService({ url }, token, method, path, body) {
  const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
  return fetch(url + path, { method, headers, body: JSON.stringify(body) });
}

/** Any other failure than a denial is returned as its text, so that it matches no expectation. */
function verdictOfStatus(status, text = "") {
  return status < 400 ? "allowed" : status === 403 ? "denied" : `status ${status} ${text}`;
}

const verdictOfRead = (text, expected = CONTENT) => (text.includes(expected) ? "allowed" : `no content in ${text}`);

async function verdictOfResponse(response, expected = "") {
  const text = await response.text();
  return response.ok ? verdictOfRead(text, expected) : verdictOfStatus(response.status, text);
}

function verdictOfCommand(running, expected = "") {
  const ofFailure = ({ stderr }) => (/AUTHORIZATION_FAILED|not authori[sz]ed/i.test(stderr) ? "denied" : stderr);
  return running.then((output) => verdictOfRead(output, expected), ofFailure);
}

const readArguments = (topic) => ["consume", topic, "--from=beginning", "--exit-at-end"];

/**
 * For each way, the functions that try an action on a topic and return "allowed" or "denied". The registry has no
 * topics, so it acts on the topic's subject. Registry and proxy get the token that `odradek token` prints.
 */
function waysOf(person, { registry, proxy, clusterId }) {
  const { page } = person;
  const call = async (service, method, path, { body, expected } = {}) =>
    verdictOfResponse(await callService(service, await person.token(), method, path, body), expected);
  const submit = async (path, fields) => verdictOfStatus(await submitForm(page, [path, fields]));
  return {
    broker: {
      read: (topic) => verdictOfCommand(person.run(readArguments(topic)), CONTENT),
      write: (topic) => verdictOfCommand(person.run(["produce", topic], "second\n")),
      delete: (topic) => verdictOfCommand(person.run(["topic", "delete", topic, "--yes"])),
    },
    console: {
      async read(topic) {
        const response = await page.goto(`/topics/${topic}`);
        if (!response.ok()) return verdictOfStatus(response.status());
        const text = await page.getByRole("main").textContent();
        return /AUTHORIZATION_FAILED|not authori[sz]ed/i.test(text) ? "denied" : verdictOfRead(text);
      },
      write: (topic) => submit(`/topics/${topic}/write`, { value: "second" }),
      delete: (topic) => submit(`/topics/${topic}/delete`, { confirm: topic }),
    },
    registry: {
      read: (topic) => call(registry, "GET", `/subjects/${topic}-value/versions/1`, { expected: "string" }),
      write: (topic) => call(registry, "POST", `/subjects/${topic}-key/versions`, { body: SCHEMA }),
      delete: (topic) => call(registry, "DELETE", `/subjects/${topic}-value`),
    },
    proxy: {
      read: (topic) => call(proxy, "GET", `/api/v1/topics/${topic}/partitions/0/records`, { expected: CONTENT }),
      write: (topic) => call(proxy, "POST", `/api/v1/topics/${topic}/records`, { body: "second" }),
      delete: (topic) => call(proxy, "DELETE", `/v3/clusters/${clusterId}/topics/${topic}`),
    },
  };
}

/** Creates topics, each with one record and the subject of its values. Returns a client for them. */
async function prepareTopics({ listeners, registry, administrator }, topics) {
  // A client of kafkajs stops working once a topic that it has used is deleted.
  const client = await connect(listeners.open);
  await client.createTopics(topics, { partitions: 1 });
  for (const topic of topics) {
    await client.write(topic, [{ value: CONTENT }]);
    await eventually(async () => {
      const path = `/subjects/${topic}-value/versions`;
      const response = await callService(registry, await administrator.token(), "POST", path, SCHEMA);
      assert.equal(await verdictOfResponse(response), "allowed");
    });
  }
  return client;
}

/** Whether the topic still exists; for the registry, its subject. */
async function exists({ client, registry, administrator }, way, topic) {
  if (way !== "registry") return (await client.admin.listTopics()).includes(topic);
  const subjects = await (await callService(registry, await administrator.token(), "GET", "/subjects")).json();
  return subjects.includes(`${topic}-value`);
}

/** Tries each action in each way, on the topic `PREFIX-WAY`, and requires that exactly those in `may` are allowed. */
async function assertAccess(system, person, prefix, may) {
  const topicOf = (way) => `${prefix}-${way}`;
  await prepareTopics(system, WAYS.map(topicOf));
  const [seen, expected] = [{}, {}];
  for (const [way, attempts] of Object.entries(waysOf(person, system))) {
    [seen[way], expected[way]] = [{}, {}];
    for (const action of ACTIONS) {
      seen[way][action] = await attempts[action](topicOf(way));
      // Write on a topic also allows deleting its subjects (docs/reference/schema-registry.md).
      const needed = way === "registry" && action === "delete" ? "write" : action;
      expected[way][action] = may.includes(needed) ? "allowed" : "denied";
    }
  }
  assert.deepEqual(seen, expected);
  for (const way of WAYS) {
    const isKept = seen[way].delete === "denied";
    await eventually(async () => assert.equal(await exists(system, way, topicOf(way)), isKept, topicOf(way)));
  }
  console.log(`${person.name} on ${prefix}-*:`);
  console.table(seen);
}

/** Waits until `odradek audit` shows events of this type for attempts to delete the topic, and returns them. */
function findDeletions(auditor, topic, type) {
  return eventually(async () => {
    const lines = await auditor.run(["audit", "--topic", topic, "--type", type, "--output=json"]);
    const events = lines.split("\n").filter(Boolean).map((line) => JSON.parse(line));
    const deletions = events.filter(({ action, result }) => action === "DeleteTopics" && result !== "begun");
    assert.notEqual(deletions.length, 0, lines);
    return deletions;
  });
}

/**
 * Follows a topic in the three ways that can, and returns for each a function that counts the records so far. The topic
 * has one record at the start, which is not counted.
 */
async function openStreams({ proxy }, person, topic) {
  const counts = { broker: 0, proxy: 0 };
  const consumer = person.start("consume", topic, "--from=beginning");
  assert.equal(await consumer.nextLine(), CONTENT);
  (async () => {
    while (await consumer.nextLine()) counts.broker++;
  })().catch(() => {});
  const page = await person.page.context().newPage();
  await follow(page, topic);
  const events = await callService(proxy, await person.token(), "GET", `/api/v1/topics/${topic}/events?from=1`);
  assert.equal(events.status, 200);
  (async () => {
    let text = "";
    for await (const chunk of events.body) counts.proxy = (text += Buffer.from(chunk)).split('"tick"').length - 1;
  })().catch(() => {});
  return async () => ({ ...counts, console: (await readStatus(page)).received });
}

/** Writes four records a second. `times` has the time at which each write began. */
function startTicks(client, topic) {
  const times = [];
  let isStopped = false;
  const writing = (async () => {
    for (; !isStopped; await sleep(250)) {
      times.push(Date.now());
      await client.write(topic, [{ value: "tick" }]);
    }
  })();
  return { times, stop: () => ((isStopped = true), writing) };
}

/** Reads with a token that was copied from `odradek token`, and is never renewed. */
function readsWithCopy({ listeners, consoleUrl, registry, proxy }, token, topic) {
  const file = join(scratch, "copied-token");
  writeFileSync(file, token);
  const settings = writeProperties("copied-token", {
    ...{ ...OAUTH_LISTENER, "bootstrap.servers": listeners.oauth },
    "sasl.oauthbearer.token.endpoint.url": pathToFileURL(file),
  });
  const get = async (service, path) => verdictOfResponse(await callService(service, token, "GET", path));
  return {
    broker: () => verdictOfCommand(run(odradek, [...readArguments(topic), "--command-config", settings]), CONTENT),
    console: () => get({ url: consoleUrl.replace("localhost", "127.0.0.1") }, `/api/v1/topics/${topic}/records`),
    registry: () => get(registry, `/subjects/${topic}-value/versions/1`),
    proxy: () => get(proxy, `/api/v1/topics/${topic}/partitions/0/records`),
  };
}

/** Returns a token that was just issued, which is the worst case for the end of the access. */
async function awaitNewToken(person) {
  const former = await person.token();
  return eventually(async () => {
    const token = await person.token();
    return token === former ? assert.fail("the token was not renewed") : token;
  }, PATIENCE_MS + TOKEN_LIFETIME_MS);
}

/**
 * Removes `leaver` from their team while they read in all ways. The guide promises that the access ends when their
 * token expires. The streams of `colleague` show that the renewal of a token alone ends nothing.
 */
async function assertAccessEnds(system, leaver, colleague) {
  const [topic, live] = ["pay.archive", "pay.live"];
  const client = await prepareTopics(system, [topic, live]);
  const countColleague = await openStreams(system, colleague, live);
  const token = await awaitNewToken(leaver);
  const countLeaver = await openStreams(system, leaver, live);
  const ticks = startTicks(client, live);
  const [ways, copies] = [waysOf(leaver, system), readsWithCopy(system, token, topic)];
  const readers = WAYS.flatMap((way) => [
    { label: `${way}, renewed login`, read: () => ways[way].read(topic), attempts: [] },
    { label: `${way}, copied token`, read: copies[way], attempts: [], isCopy: true },
  ]);
  for (const { label, read } of readers) assert.equal(await read(), "allowed", label);

  await system.keycloak.removeFromGroup(leaver.name, leaver.groups[0]);
  const removed = Date.now();
  const copyExpires = 1000 * JSON.parse(Buffer.from(token.split(".")[1], "base64url")).exp;
  // The attempts outlast the 30 s of cached permissions, and the 30 s of clock skew that the brokers allow.
  for (; Date.now() < removed + 2 * TOKEN_LIFETIME_MS; await sleep(500)) {
    for (const { read, attempts } of readers) attempts.push({ began: Date.now(), verdict: await read() });
  }
  await ticks.stop();

  const [table, faults] = [{}, []];
  const compare = (label, last, deadline) => {
    table[label] = { "last access": Math.max(last - removed, 0), deadline: deadline - removed };
    if (last > deadline + MARGIN_MS) faults.push(`${label}: allowed ${last - deadline} ms after the deadline`);
  };
  for (const { label, attempts, isCopy } of readers) {
    const deadline = isCopy ? copyExpires : removed + TOKEN_LIFETIME_MS;
    compare(label, attempts.findLast(({ verdict }) => verdict === "allowed")?.began ?? removed, deadline);
    const later = attempts.filter(({ began }) => began > deadline + MARGIN_MS);
    const expected = isCopy ? /^status 401|^odradek: .*the token is refused/ : /^denied$/;
    const wrong = later.find(({ verdict }) => !expected.test(verdict));
    if (wrong || later.length === 0) faults.push(`${label}: ${wrong?.verdict ?? "no attempt after the deadline"}`);
  }
  for (const [way, count] of Object.entries(await countLeaver())) {
    assert.ok(count > 0, `the stream of the ${way} has delivered nothing`);
    compare(`${way}, open stream`, ticks.times[count - 1], removed + TOKEN_LIFETIME_MS);
  }
  console.log(`Milliseconds after the removal from the team, with tokens that last ${TOKEN_LIFETIME_MS} ms:`);
  console.table(table);
  assert.deepEqual(faults, []);
  // The proxy cannot renew the token of a stream, so that stream ends for the colleague too.
  await eventually(async () => {
    const counts = await countColleague();
    assert.deepEqual([counts.broker, counts.console], [ticks.times.length, ticks.times.length], "the colleague");
  });
}

check("people log in at Keycloak, and the role of their team decides", async ({ browser, step }) => {
  const system = await startAll();
  const people = [];
  for (const fields of PEOPLE) people.push(await addPerson(browser, system, fields));
  const [alice, bob] = people;
  system.administrator = await addPerson(browser, system, ADMINISTRATOR);

  const hasLogins = await step("`odradek login` prints each person's address and groups", async () => {
    for (const person of [...people, system.administrator]) {
      const { status, output, errors } = await logInWithDeviceFlow(browser, person);
      assert.equal(status, 0, errors);
      console.log(output);
      assert.ok(output.startsWith(`You are ${principalOf(person)}`), output);
      assert.deepEqual(output.match(/(?<=Group:)\w+/g) ?? [], person.groups);
    }
  });
  const hasSessions = await step("the console shows each person's address after single sign-on", async () => {
    for (const person of people) {
      await logInToConsole(person);
      await person.page.getByRole("heading", { name: "Topics", level: 1 }).waitFor();
      await person.page.getByRole("banner").getByText(emailOf(person.name)).waitFor();
    }
  });
  if (!hasLogins || !hasSessions) return;

  await step("a member of the team whose address is not verified cannot log in", async () => {
    const mallory = await addPerson(browser, system, UNVERIFIED);
    const { status, errors } = await logInWithDeviceFlow(browser, mallory);
    assert.equal(status, 1);
    assert.match(errors, /the token is refused/);
    const token = await mallory.token();
    assert.equal((await callService(system.registry, token, "GET", "/subjects")).status, 401);
    assert.equal((await callService(system.proxy, token, "GET", "/topics")).status, 401);
    await logInToConsole(mallory);
    await mallory.page.getByText("the brokers refuse the token").waitFor();
    await mallory.page.context().close();
  });

  for (const person of people) {
    const role = person.groups.map((group) => TEAMS[group]).find(Boolean);
    await step(`${role ? `the role ${role}` : "having no team"} decides alike in all four ways`, () =>
      assertAccess(system, person, `pay.${person.name}`, person.may),
    );
  }
  await step("the role Owner allows nothing outside of its prefix", () =>
    assertAccess(system, alice, "staff.alice", []),
  );

  await step("the audit log names the person who has deleted a topic or a subject, in each way", async () => {
    const { page } = alice;
    await prepareTopics(system, ["pay.by-hand"]);
    await page.goto("/topics/pay.by-hand/settings");
    await page.getByRole("link", { name: "Delete topic" }).click();
    await page.getByLabel("Name of the topic").fill("pay.by-hand");
    await page.getByRole("button", { name: "Delete topic" }).click();
    for (const [topic, service] of [
      ["pay.alice-broker", undefined],
      ["pay.by-hand", "console"],
      ["pay.alice-proxy", "rest-proxy"],
    ]) {
      const events = await findDeletions(bob, topic, "change");
      console.log(JSON.stringify(events[0]));
      const found = events.map(({ principal, result, via }) => [principal, result, via?.split(" ")[0]]);
      assert.deepEqual(found, [[principalOf(alice), "ok", service]]);
      await bob.page.goto(`/audit?topic=${topic}&type=change`);
      await bob.page.getByRole("row").filter({ hasText: "DeleteTopics" }).getByText(emailOf("alice")).waitFor();
    }
    const [denial] = await findDeletions(bob, "pay.bob-broker", "denied");
    assert.equal(denial.principal, principalOf(bob));
    // The registry prints its own events.
    let event;
    do event = JSON.parse(await system.registry.nextLine());
    while (event.action !== "DeleteSubject" || event.result === "begun");
    console.log(JSON.stringify(event));
    const { name, principal, result } = event;
    assert.deepEqual([name, principal, result], ["pay.alice-registry-value", principalOf(alice), "ok"]);
  });

  await step("after a person leaves the team, the access ends when their token expires", () =>
    assertAccessEnds(system, alice, bob),
  );
  await step("the former member is denied everything, and other people keep their role", async () => {
    await assertAccess(system, alice, "pay.alice-later", []);
    await assertAccess(system, bob, "pay.bob-later", bob.may);
    for (const { page } of people) assert.deepEqual(page.alarms, []);
  });
});
