// SPDX-License-Identifier: Apache-2.0
// Records and topics that other consoles show wrongly or slowly.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import { openPage } from "./harness/browser.js";
import { check } from "./harness/check.js";
import { startCluster } from "./harness/cluster.js";
import { assertGoals, report, timed } from "./harness/figures.js";
import { run } from "./harness/programs.js";
import { follow, recordRows, scrollThroughRecords, untilState } from "./harness/records-page.js";
import { eventually } from "./harness/waiting.js";

/** "At once": until the page is loaded. After a second, people notice that they wait. */
const AT_ONCE_MS = 1000;

check("special records appear correctly and at once", async ({ browser, step }) => {
  const cluster = await startCluster({ hasConsole: true, settings: { "log.cleaner.backoff.ms": 200 } });
  const { client } = cluster;
  const page = await openPage(browser, cluster);
  await page.goto("/");
  const open = async (label, path) => report(label, await timed(() => page.goto(path)), "ms", AT_ONCE_MS);
  const cells = (name) => recordRows(page).locator(`.${name}`).allTextContents();
  const download = async (name) => {
    const [file] = await Promise.all([page.waitForEvent("download"), page.getByRole("link", { name }).click()]);
    return readFileSync(await file.path());
  };
  /** Writes records during a tail, and returns its cells, which a script draws. The server draws all others. */
  const writeAndFollow = async (topic, records) => {
    await follow(page, topic);
    await client.write(topic, records);
    await recordRows(page)
      .nth(records.length - 1)
      .waitFor();
    return (await cells("value")).reverse();
  };

  await step("a record of 20 MB", async () => {
    await client.createTopics(["large"], { partitions: 1, settings: { "max.message.bytes": 21_000_000 } });
    const value = Buffer.from(randomBytes(10_000_000).toString("hex"));
    const start = String(value.subarray(0, 100));
    assert.ok((await writeAndFollow("large", [{ value }]))[0].startsWith(start));
    await open("list with a record of 20 MB", "/topics/large");
    assert.match(await recordRows(page).textContent(), new RegExp(`${start}.*20,000,000`));
    await open("record of 20 MB", "/topics/large/records/0/0");
    await page.getByText("20,000,000 bytes; only the first KiB is shown").waitFor();
    assert.equal(await page.locator("#record-value").textContent(), String(value.subarray(0, 1024)));
    assert.ok(value.equals(await download("Download value")));
  });

  await step("64-bit numbers", async () => {
    // The first two are the same number for JavaScript.
    const numbers = ["9007199254740992", "9007199254740993", "-9223372036854775808", "18446744073709551615"];
    const values = numbers.map((number) => `{"id":${number}}`);
    await client.createTopics(["numbers"], { partitions: 1 });
    assert.deepEqual(
      await writeAndFollow(
        "numbers",
        values.map((value) => ({ value })),
      ),
      values,
    );
    await open("list with 64-bit numbers", "/topics/numbers?from=beginning");
    assert.deepEqual(await cells("value"), values);
    for (const [offset, number] of numbers.entries()) {
      await page.goto(`/topics/numbers/records/0/${offset}`);
      assert.equal((await page.locator("#record-value").textContent()).replace(/\s/g, ""), values[offset]);
      await page.goto(`/topics/numbers?filter=value.id%3D${number}`);
      await untilState(page, "done");
      assert.deepEqual(await cells("value"), [values[offset]]);
    }
    await client.commit("far-ahead", "numbers", [numbers[1]]);
    await page.goto("/group?name=far-ahead");
    assert.ok((await page.getByRole("main").textContent()).replaceAll(",", "").includes(numbers[1]));
  });

  await step("bytes that are not text, null and empty values", async () => {
    const everyByte = Buffer.from(Array.from({ length: 256 }, (_, byte) => byte));
    const values = [Buffer.from([0xff, 0xfe, 0x00]), Buffer.from([0, 0, 0, 42]), null, "", "größer 🙂"];
    const shown = ["hex ff fe 00", "hex 00 00 00 2a", "null", "empty", "größer 🙂"];
    await client.createTopics(["bytes"], { partitions: 1 });
    assert.deepEqual(
      await writeAndFollow(
        "bytes",
        values.map((value) => ({ value })),
      ),
      shown,
    );
    await open("list with bytes that are not text", "/topics/bytes?from=beginning");
    assert.deepEqual(await cells("value"), shown);
    await client.write("bytes", [{ key: everyByte, value: "" }]);
    await page.goto(`/topics/bytes/records/0/${values.length}`);
    assert.match(await page.locator("#record-key").textContent(), /^0000 00 01 02 [^]* fd fe ff /);
    assert.deepEqual(await download("Download key"), everyByte);
  });

  await step("integer and UUID keys, and the text in binary values", async () => {
    const keys = ["fffffffe", "0020000000000001", "123e4567e89b12d3a456426614174000"];
    const value = Buffer.from("\0\0\0\0\x07\x0aAlice\x0cLisbon\xf2\x01", "latin1");
    const shownKeys = ["UUID 123e4567-e89b-12d3-a456-426614174000", "int64 9007199254740993", "int32 -2"];
    const shown = [shownKeys, Array(3).fill("binary Alice · Lisbon")];
    await client.createTopics(["avro"], { partitions: 1 });
    await writeAndFollow(
      "avro",
      keys.map((key) => ({ key: Buffer.from(key, "hex"), value })),
    );
    assert.deepEqual([await cells("key"), await cells("value")], shown);
    await page.goto("/topics/avro");
    assert.deepEqual([await cells("key"), await cells("value")], shown);
  });

  await step("a compacted topic with gaps", async () => {
    const settings = { "cleanup.policy": "compact", "segment.ms": 100, "min.cleanable.dirty.ratio": 0.001 };
    await client.createTopics(["compacted"], { partitions: 1, settings });
    // Of each hundred records, one has a key of its own.
    for (let first = 0; first < 15_000; first += 1000) {
      const record = (_, index) => ({ key: index % 100 ? "replaced" : `kept-${first + index}`, value: "v" });
      await client.write("compacted", Array.from({ length: 1000 }, record));
    }
    const kcat = ["-b", cluster.listeners.open, "-C", "-t", "compacted", "-e", "-q", "-f", "%p:%o\\n"];
    const remaining = await eventually(async () => {
      // The active segment is not compacted, and only a record starts the next one.
      await client.write("compacted", [{ key: `last-${performance.now()}`, value: "v" }]);
      const ids = (await run("kcat", kcat)).trim().split("\n");
      assert.deepEqual(ids.slice(148, 151), ["0:14800", "0:14900", "0:14999"]);
      return ids;
    });
    await open("newest records of a compacted topic", "/topics/compacted");
    const newest = await scrollThroughRecords(page);
    await Promise.all([page.waitForEvent("load"), page.getByRole("link", { name: "Older records" }).click()]);
    assert.deepEqual([...newest, ...(await scrollThroughRecords(page))].reverse(), remaining);
    await open("start in a gap", "/topics/compacted?from=14001");
    assert.deepEqual(await scrollThroughRecords(page), remaining.slice(141));
    assert.equal((await page.goto("/topics/compacted/records/0/14001")).status(), 404);
  });

  await step("an empty topic with 100 partitions", async () => {
    await client.createTopics(["empty"], { partitions: 100 });
    await open("empty topic with 100 partitions", "/topics/empty");
    assert.ok(await page.getByText("This topic has no records").isVisible());
    await open("search in it", "/topics/empty?filter=anything");
    assert.ok(await page.getByText("The search is complete.").isVisible());
  });

  await step("the browser has reported no error", () => assert.deepEqual(page.alarms, []));
  await assertGoals(step);
});
