// SPDX-License-Identifier: Apache-2.0
// Each change that the console can make: by its form, by the API, and by a tool of Apache Kafka.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { scratch } from "./check.js";

/** Creates what `changesOf(name)` changes, but for the user: a topic with a record, a group and an ACL. */
export async function prepareChanges(client, name) {
  await client.createTopics([name], { partitions: 1 });
  await client.write(name, [{ value: "first" }]);
  await client.commit(name, name, [1]);
  await client.createAcls([[`User:${name}`, "ALLOW", "READ", "TOPIC", name]]);
}

/**
 * The changes of the objects called `name`, in an order in which they succeed. Each has its `label`, the `page` that
 * links to its form, `form` and `api` with the path and the content of a POST, and `tool` for `startTools`.
 */
export function changesOf(name) {
  const [topic, group, user] = [`/topics/${name}`, `/group?name=${name}`, `/user?name=${name}`];
  const change = (label, page, form, [path, body], tool) => ({
    label,
    page,
    form,
    api: [`/api/v1${path}`, body],
    tool,
  });
  const acl = (operation) => ({
    ...{ principal: `User:${name}`, permission: "Allow", operation, host: "*" },
    ...{ resourceType: "Topic", patternType: "Literal", resourceName: name },
  });
  const aclTool = (verb, operation) => [
    "acls",
    [verb, "--force", "--allow-principal", `User:${name}`, "--operation", operation, "--topic", name],
  ];
  const userTool = (...words) => ["configs", ["--alter", "--entity-type", "users", "--entity-name", name, ...words]];
  const password = "a password of a check";
  const move = join(scratch, `move-${name}.json`);
  writeFileSync(move, JSON.stringify({ version: 1, partitions: [{ topic: name, partition: 0, replicas: [2, 1] }] }));
  return [
    change(
      "Produce",
      topic,
      [`${topic}/write`, { value: "second" }],
      [`${topic}/write`, { value: "second" }],
      ["console-producer", ["--topic", name, "--sync"], "second\n"],
    ),
    change(
      "Copy records",
      null,
      [`${topic}/copy`, { records: "0:0", target: name }],
      [`${topic}/copy`, { records: ["0:0"], target: name }],
    ),
    change(
      "Reset offsets",
      group,
      [`/group/reset?name=${name}`, { offsets: `${name}-0=0` }],
      ["/changes/reset-offsets", { group: name, topics: [], target: { to: "beginning" } }],
      ["consumer-groups", ["--reset-offsets", "--group", name, "--topic", name, "--to-earliest", "--execute"]],
    ),
    change(
      "Delete group",
      group,
      [`/group/delete?name=${name}`, { confirm: name }],
      ["/changes/delete-group", { name }],
      ["consumer-groups", ["--delete", "--group", name]],
    ),
    // Brokers do not report whether an account may create the topics of a prefix, so each account has a link.
    change(
      "Create topic",
      null,
      ["/create-topic", { name: `${name}-new` }],
      ["/changes/create-topic", { name: `${name}-new` }],
      ["topics", ["--create", "--topic", `${name}-new`]],
    ),
    change(
      "Change settings",
      `${topic}/settings`,
      [`${topic}/change-settings`, { settings: "retention.ms=86400000", confirmed: "true" }],
      ["/changes/alter-topic", { name, set: { "retention.ms": "86400000" } }],
      ["configs", ["--alter", "--topic", name, "--add-config", "retention.ms=86400000"]],
    ),
    change(
      "Add partitions",
      `${topic}/partitions`,
      [`${topic}/add-partitions`, { partitions: "2" }],
      ["/changes/alter-topic", { name, partitions: 2 }],
      ["topics", ["--alter", "--topic", name, "--partitions", "2"]],
    ),
    change(
      "Move replicas",
      `${topic}/partitions`,
      [`${topic}/move-replicas`, { partition: "0", replicas: "2,1", confirmed: "true" }],
      ["/changes/move-replicas", { topic: name, partition: 0, replicas: [2, 1] }],
      ["reassign-partitions", ["--execute", "--additional", "--reassignment-json-file", move]],
    ),
    change(
      "Cancel move",
      null,
      [`${topic}/cancel-move`, { partition: "0" }],
      ["/changes/cancel-move", { topic: name, partition: 0 }],
    ),
    change(
      "Create user",
      "/users",
      ["/create-user", { name, password }],
      ["/changes/create-user", { name, password }],
      userTool("--add-config", `SCRAM-SHA-512=[password=${password}]`),
    ),
    change(
      "Set password",
      user,
      [`/user/password?name=${name}`, { password: `${password}!` }],
      ["/changes/set-password", { name, password: `${password}!` }],
      userTool("--add-config", `SCRAM-SHA-512=[password=${password}!]`),
    ),
    change(
      "Delete user",
      user,
      [`/user/delete?name=${name}`, { confirm: name }],
      ["/changes/delete-user", { name }],
      userTool("--delete-config", "SCRAM-SHA-512"),
    ),
    change(
      "Create ACL",
      "/users",
      ["/create-acl", acl("Write")],
      ["/changes/create-acl", acl("Write")],
      aclTool("--add", "Write"),
    ),
    change(
      "Delete ACL",
      null,
      ["/delete-acl", acl("Read")],
      ["/changes/delete-acl", acl("Read")],
      aclTool("--remove", "Read"),
    ),
    // forms.js tries the changes without a tool with different accounts.
    change("Empty topic", null, [`${topic}/empty`, { confirm: name }], ["/changes/empty-topic", { name }]),
    change(
      "Create queue",
      null,
      ["/create-queue", { name: `${name}-jobs` }],
      ["/changes/create-queue", { name: `${name}-jobs` }],
    ),
    change(
      "Change the settings of a queue",
      null,
      [`/group/change-settings?name=${name}-jobs`, { settings: "share.delivery.count.limit=3" }],
      ["/changes/alter-group", { name: `${name}-jobs`, set: { "share.delivery.count.limit": "3" } }],
    ),
    change(
      "Set quota",
      null,
      ["/set-quota", { scope: "user", user: name, producer_byte_rate: "1024" }],
      ["/changes/alter-quota", { entity: [{ kind: "user", name }], set: { producer_byte_rate: "1024" } }],
    ),
    change(
      "Register schema",
      null,
      ["/register-schema", { subject: name, schema: '"int"' }],
      ["/changes/register-schema", { subject: name, schema: '"int"' }],
    ),
    change(
      "Set compatibility",
      null,
      [`/schema/compatibility?subject=${name}`, { level: "NONE" }],
      ["/changes/set-compatibility", { subject: name, level: "NONE" }],
    ),
    change(
      "Delete topic",
      `${topic}/settings`,
      [`${topic}/delete`, { confirm: name }],
      ["/changes/delete-topic", { name }],
      ["topics", ["--delete", "--topic", name]],
    ),
  ];
}

/** Sends the POST of a form from the open page, with its cookies. Returns the status, 303 after a change. */
export async function submitForm(page, [path, fields]) {
  return page.evaluate(
    async ([path, fields]) => {
      const response = await fetch(path, { method: "POST", body: new URLSearchParams(fields), redirect: "manual" });
      return response.type === "opaqueredirect" ? 303 : response.status;
    },
    [path, fields],
  );
}

/** Calls the API as a script does. With a body it is a POST. */
export function callApi(url, [path, body], headers = {}) {
  const post = {
    method: "POST",
    body: JSON.stringify(body),
    headers: { ...headers, "content-type": "application/json" },
  };
  return fetch(`${url.replace("localhost", "127.0.0.1")}${path}`, body ? post : { headers });
}
