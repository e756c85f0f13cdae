// SPDX-License-Identifier: Apache-2.0
// The REST proxy in Chromium: `EventSource` on an allowed page, and the attempts of other pages. A part of
// `make check-rest-proxy`.

import assert from "node:assert/strict";
import { once } from "node:events";
import { check } from "./harness/check.js";
import { freePort, run, serve, start } from "./harness/programs.js";
import { eventually } from "./harness/waiting.js";

const odradek = process.env.ODRADEK_BIN;
const TOPIC = "/api/v1/topics/orders";

/** In a page: each way to write or read. Returns the texts of the responses that the page can see. */
async function attack({ url, topic }) {
  const seen = [];
  const request = (path, options) =>
    fetch(url + path, options).then(
      async (response) => response.ok && seen.push(await response.text()),
      () => {},
    );
  for (const path of [`${topic}/records`, "/topics/orders", "/v3/clusters/any/topics/orders/records"]) {
    const record = { value: { type: "STRING", data: "forged" } };
    const body = JSON.stringify(path.startsWith("/v3") ? record : { records: [record] });
    await request(path, { method: "POST", body, headers: { "Content-Type": "application/json" } });
    // These need no preflight. A Blob has no type, and the policy turns the origin into "null".
    await request(path, { method: "POST", body, mode: "no-cors" });
    await request(path, { method: "POST", body: new Blob([body]), mode: "no-cors", referrerPolicy: "no-referrer" });
  }
  await request("/topics");
  await request(`${topic}/partitions/0/records`);
  // A poll has no Origin in this mode, and would move the position of the instance.
  await request("/consumers/billing/instances/first/records", { mode: "no-cors" });
  const source = new EventSource(`${url}${topic}/events?from=beginning`);
  await new Promise((resolve) => {
    source.onmessage = (event) => resolve(seen.push(event.data));
    source.onerror = resolve;
  });
  source.close();
  const form = `<form method="post" action="${url}${topic}/records" target="result"><input name="forged"></form>`;
  document.body.innerHTML = `<iframe name="result"></iframe>${form}`;
  await new Promise((resolve) => {
    document.querySelector("iframe").onload = resolve;
    document.forms[0].submit();
  });
  return seen;
}

async function post(url, body) {
  const headers = { "Content-Type": "application/json" };
  const response = await fetch(url, { method: "POST", headers, body: JSON.stringify(body) });
  if (!response.ok) throw new Error(await response.text());
}

check("the REST proxy and web pages", async ({ browser, step }) => {
  const dev = start("odradek-dev", odradek, ["dev", "--listen=127.0.0.1:0", "--output=json", "--no-console"]);
  const { bootstrapServers, restProxy } = JSON.parse(await dev.nextLine());
  const command = (...words) => run(odradek, [...words, "-b", bootstrapServers]);
  await command("topic", "create", "orders", "--partitions=3");
  const site = await serve((_, response) => response.setHeader("Content-Type", "text/html").end("<body>"));
  const [allowed, address] = [`http://shop.test:${site.port}`, `127.0.0.1:${await freePort()}`];
  const url = `http://${address}`;
  const startProxy = async () => {
    const options = ["-b", bootstrapServers, `--listen=${address}`, `--cors-origin=${allowed}`];
    const proxy = start("rest-proxy", odradek, ["rest-proxy", ...options]);
    await proxy.nextLine();
    return proxy;
  };
  let proxy = await startProxy();
  const page = await browser.newPage();
  const written = [];

  await step("EventSource gets each record once, while its proxy is killed and stopped", async () => {
    await page.goto(allowed);
    await page.evaluate((events) => {
      const source = new EventSource(events);
      window.values = [];
      source.onmessage = (event) => window.values.push(JSON.parse(JSON.parse(event.data).value));
      source.addEventListener("position", () => (window.hasPosition = true));
    }, `${url}${TOPIC}/events`);
    await page.waitForFunction(() => window.hasPosition);
    const write = (name) => {
      const records = [0, 1, 2].map((partition) => ({ partition, value: `${name} ${partition}\n\ndata: é` }));
      written.push(...records.map((record) => record.value));
      return post(`${restProxy}/topics/orders`, { records });
    };
    const expectAll = () =>
      eventually(async () => assert.deepEqual((await page.evaluate(() => window.values)).sort(), written.sort()));
    // The first kill precedes the first record.
    for (const signal of ["SIGKILL", "SIGTERM"]) {
      proxy.kill(signal);
      await once(proxy, "exit");
      await write(`during ${signal}`);
      proxy = await startProxy();
      await expectAll();
      await write(`after ${signal}`);
      await expectAll();
    }
  });

  await step("pages of other origins neither write nor read", async () => {
    for (const target of [restProxy, url]) {
      const instance = `${target}/consumers/billing/instances/first`;
      const settings = { name: "first", "auto.offset.reset": "earliest", "auto.commit.enable": false };
      await post(`${target}/consumers/billing`, settings);
      await post(`${instance}/assignments`, { partitions: [{ topic: "orders", partition: 0 }] });
      for (const host of ["evil.test", new URL(target).hostname]) {
        await page.goto(`http://${host}:${site.port}`);
        assert.deepEqual(await page.evaluate(attack, { url: target, topic: TOPIC }), [], host);
      }
      // DNS rebinding: the attacker's name has served the page, and now has the address of the proxy.
      const rebound = `http://evil.test:${new URL(target).port}`;
      await page.route(`${rebound}/page`, (route) => route.fulfill({ contentType: "text/html", body: "<body>" }));
      await page.goto(`${rebound}/page`);
      await page.unrouteAll();
      assert.deepEqual(await page.evaluate(attack, { url: rebound, topic: TOPIC }), [], "after rebinding");
      assert.equal((await page.goto(`${rebound}/topics`)).ok(), false);
      const polled = await (await fetch(`${instance}/records?timeout=30000`)).json();
      assert.equal(polled[0]?.offset, 0, "a page has polled");
      await fetch(instance, { method: "DELETE" });
    }
    assert.doesNotMatch(await command("consume", "orders", "--from=beginning", "-e"), /forged/);
  });

  await step("the same attempts succeed on the allowed page", async () => {
    await page.goto(allowed);
    assert.equal((await page.evaluate(attack, { url, topic: TOPIC })).length, 6);
    assert.match(await command("consume", "orders", "--from=beginning", "-e"), /forged=/);
  });
});
