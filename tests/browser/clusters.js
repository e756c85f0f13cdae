// SPDX-License-Identifier: Apache-2.0
// One console for several clusters, below a path behind a proxy: each cluster has its own login, and the browser requests
// nothing outside of the path. The clusters are the listeners of the same brokers, and a port that never responds.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { createServer } from "node:net";
import { OAUTH_LISTENER, scramSettings, writeProperties } from "./harness/apache-kafka.js";
import { openPage } from "./harness/browser.js";
import { check, results, scratch } from "./harness/check.js";
import { startCluster } from "./harness/cluster.js";
import { navigateByKeys, open, tabTo } from "./harness/keyboard.js";
import { faultsInViews, VIEWS } from "./harness/layout.js";
import { freePort, run, start } from "./harness/programs.js";
import { startProvider } from "./harness/provider.js";
import { startProxy } from "./harness/proxy.js";
import { readStatus } from "./harness/records-page.js";
import { eventually } from "./harness/waiting.js";

const BASE = "/tools/kafka";
const PASSWORD = "secret-of-a-check";
const odradek = process.env.ODRADEK_BIN;

/** Starts the brokers and the console. Returns the proxy in front of the console, and a client of the brokers. */
async function prepare() {
  const [port, silentPort] = [await freePort(), await freePort()];
  const proxy = await startProxy(`http://localhost:${port}`);
  const provider = await startProvider(`${proxy.url}${BASE}/clusters/production`);
  const { listeners, client } = await startCluster({ oauth: provider.oauth });
  createServer().listen(silentPort, "127.0.0.1");
  await client.createTopics(["orders"], { partitions: 1 });
  await client.write("orders", [{ value: "first" }, { value: "second" }]);
  await client.createAcls(["alice", "bob"].map((name) => [`User:${name}`, "ALLOW", "ALL", "TOPIC", "*"]));
  await run(odradek, ["user", "create", "alice", "-b", listeners.open], PASSWORD);
  const [secretFile, file] = ["secret", "clusters.yaml"].map((name) => join(scratch, name));
  writeFileSync(secretFile, provider.client.client_secret);
  const clusters = {
    staging: {
      "bootstrap-server": listeners.scram,
      "command-config": writeProperties("staging", scramSettings("alice", PASSWORD)),
      login: true,
      "allow-changes": true,
    },
    production: {
      "bootstrap-server": listeners.oauth,
      "command-config": writeProperties("production", OAUTH_LISTENER),
      "oidc-issuer": provider.oauth.issuer,
      "oidc-client-id": "console",
      "oidc-client-secret-file": secretFile,
    },
    hung: { "bootstrap-server": `127.0.0.1:${silentPort}` },
  };
  writeFileSync(file, JSON.stringify(clusters));
  const args = ["console", `--listen=127.0.0.1:${port}`, `--base-path=${BASE}`, `--clusters=${file}`];
  assert.ok((await start("console", odradek, args).nextLine()).endsWith(`:${port}${BASE}/`));
  return { proxy, client };
}

check("several clusters below a path", async ({ browser, step }) => {
  const { proxy, client } = await prepare();
  const page = await openPage(browser, proxy);
  const link = (name) => page.getByRole("link", { name, exact: true });
  const button = (name) => page.getByRole("button", { name, exact: true });
  const path = () => new URL(page.url()).pathname;
  const examine = async (name) => assert.deepEqual(await faultsInViews(page, join(results, name), VIEWS.slice(1, 3)), []);
  async function switchTo(name) {
    await tabTo(page.locator(".menu summary"));
    await page.keyboard.press("Enter");
    await open(link(name));
  }

  await step("the start page leads to the login of a cluster", async () => {
    await page.goto(BASE);
    await examine("list");
    await open(link("staging"));
    assert.equal(path(), `${BASE}/clusters/staging/login`);
    await page.getByText("Use your account of the cluster staging.").waitFor();
    await examine("login");
    await page.getByLabel("User name").fill("alice");
    await page.getByLabel("Password").fill(PASSWORD);
    await open(button("Log in"));
    assert.equal(path(), `${BASE}/clusters/staging/`);
  });

  await step("the scripts work: shortcuts, a search, a record, a tail and a form", async () => {
    await navigateByKeys(page, "/");
    await page.keyboard.type("ord");
    await eventually(() => assert.ok(page.url().includes(`${BASE}/clusters/staging/topics?q=ord`), page.url()));
    await open(link("orders"));
    await page.locator("#records tbody a").first().click();
    await page.locator("#panel").getByText("second", { exact: true }).waitFor();
    await page.goto(`${BASE}/clusters/staging/topics/orders?follow=1`);
    await eventually(async () => {
      await client.write("orders", [{ value: "live" }]);
      assert.ok((await readStatus(page)).received > 0);
    });
    await page.locator("#records tbody a").first().click();
    await page.locator("#panel").getByText("live", { exact: true }).waitFor();
    await open(link("Produce"));
    await page.getByLabel("Value", { exact: true }).fill("by-hand");
    await page.locator("#command").getByText("by-hand").waitFor();
    await open(button("Produce record"));
    await page.getByRole("status").filter({ hasText: "Wrote" }).waitFor();
  });

  await step("another cluster asks for its own login, at a provider", async () => {
    await switchTo("production");
    assert.equal(path(), `${BASE}/clusters/production/login`);
    await page.goto(`${BASE}/clusters/production/topics`);
    await link("Log in with single sign-on").click();
    await page.getByPlaceholder("Enter any login").fill("bob");
    await page.getByPlaceholder("and password").fill(PASSWORD);
    await button("Sign-in").click();
    await button("Continue").click();
    await page.getByRole("heading", { name: "Topics", level: 1 }).waitFor();
    assert.equal(path(), `${BASE}/clusters/production/topics`);
    assert.match(await page.getByRole("banner").innerText(), /production\s+read-only\s+bob/);
    await page.locator(".menu summary").click();
    await examine("menu");
    await page.locator(".menu summary").click();
  });

  await step("a logout ends only its own session, while a third cluster hangs", async () => {
    const other = await page.context().newPage();
    const hung = other.goto(`${BASE}/clusters/hung/`);
    await open(button("Log out"));
    assert.equal(path(), `${BASE}/clusters/production/login`);
    await switchTo("staging");
    assert.match(await page.getByRole("banner").innerText(), /staging\s+alice/);
    await hung;
    await other.getByText("The console cannot reach the cluster").waitFor();
    await other.close();
  });

  await step("no request and no cookie has left the path", async () => {
    await page.getByRole("button", { name: "Theme" }).click();
    const isOutside = ({ path }) => path !== BASE && !path.startsWith(`${BASE}/`);
    assert.deepEqual(proxy.requests.filter(isOutside), []);
    assert.deepEqual(
      proxy.requests.filter(({ status }) => status === 404),
      [],
    );
    const cookies = (await page.context().cookies()).filter(({ name }) => name.startsWith("odradek-"));
    assert.ok(cookies.length >= 3, "the session, the known browser and the theme");
    assert.deepEqual(cookies.filter(isOutside), []);
    assert.deepEqual(page.alarms, []);
  });
});
