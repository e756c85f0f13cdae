// SPDX-License-Identifier: Apache-2.0
// Starts a real Keycloak, and sets up a realm as the section "People" of docs/guides/identities.md describes it.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { cpSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { scratch } from "./check.js";
import { checkout } from "./packages.js";
import { freePort, run, start } from "./programs.js";
import { PATIENCE_MS } from "./waiting.js";

/** The lifetime of access tokens. Keycloak's default is five minutes. */
export const TOKEN_LIFETIME_MS = 40_000;
/** Timeout of Keycloak's start, which takes about a minute on an idle machine with two cores. */
const START_TIMEOUT_MS = 5 * PATIENCE_MS;
const PASSWORD = randomUUID();
const REALM = "company";

export const emailOf = (name) => `${name}@example.com`;

/** Starts Keycloak, and returns its URL. For browsers that is another site than localhost. */
async function startServer() {
  // Keycloak rewrites some of its jars, and keeps its database beside them.
  const home = join(scratch, "keycloak");
  cpSync((await run(join(checkout, "tools/setup/tool"), ["keycloak"])).trim(), home, { recursive: true });
  const port = await freePort();
  const server = start("keycloak", "env", [
    ...["KC_BOOTSTRAP_ADMIN_USERNAME=admin", `KC_BOOTSTRAP_ADMIN_PASSWORD=${PASSWORD}`],
    "JAVA_OPTS_APPEND=-XX:TieredStopAtLevel=1",
    ...["sh", "-c", 'exec "$@" >&2', "sh"],
    ...[join(home, "bin/kc.sh"), "start-dev", "--http-host=127.0.0.1", `--http-port=${port}`],
  ]);
  const url = `http://127.0.0.1:${port}`;
  const deadline = Date.now() + START_TIMEOUT_MS;
  while (!(await requestAdminToken(url).catch(() => null))) {
    if (server.exitCode !== null || server.signalCode !== null || Date.now() > deadline)
      throw new Error(`Keycloak has not started:\n${readFileSync(server.log, "utf8").slice(-2000)}`);
    await sleep(1000);
  }
  return url;
}

async function requestAdminToken(url) {
  const form = { grant_type: "password", client_id: "admin-cli", username: "admin", password: PASSWORD };
  const options = { method: "POST", body: new URLSearchParams(form), signal: AbortSignal.timeout(PATIENCE_MS) };
  return (await (await fetch(`${url}/realms/master/protocol/openid-connect/token`, options)).json()).access_token;
}

/** Calls Keycloak's admin API, and returns the JSON of the response, if there is any. */
async function callAdmin(url, method, path, body) {
  const headers = { authorization: `Bearer ${await requestAdminToken(url)}`, "content-type": "application/json" };
  const response = await fetch(`${url}/admin/realms${path}`, { method, headers, body: JSON.stringify(body) });
  const text = await response.text();
  assert.ok(response.ok, `${method} ${path}: ${response.status} ${text}`);
  return text && JSON.parse(text);
}

function describeClient(clientId, { attributes, ...fields }) {
  const mapper = (protocolMapper, config) => ({
    name: protocolMapper,
    protocol: "openid-connect",
    protocolMapper,
    config: { "access.token.claim": "true", ...config },
  });
  const protocolMappers = [
    mapper("oidc-audience-mapper", { "included.custom.audience": "kafka" }),
    mapper("oidc-group-membership-mapper", { "claim.name": "groups", "full.path": "false" }),
  ];
  return { clientId, ...fields, protocolMappers, attributes: { "pkce.code.challenge.method": "S256", ...attributes } };
}

function describeRealm(people, consoleUrl, consoleSecret) {
  return {
    realm: REALM,
    enabled: true,
    accessTokenLifespan: TOKEN_LIFETIME_MS / 1000,
    // Each refresh token works only once, so a program that loses or repeats one loses its login.
    revokeRefreshToken: true,
    groups: [...new Set(people.flatMap(({ groups }) => groups))].map((name) => ({ name })),
    users: people.map(({ name, groups, emailVerified = true }) => ({
      ...{ username: name, firstName: name, lastName: "Example", email: emailOf(name), emailVerified },
      ...{ enabled: true, groups, credentials: [{ type: "password", value: PASSWORD }] },
    })),
    clients: [
      describeClient("odradek-cli", {
        publicClient: true,
        standardFlowEnabled: false,
        attributes: { "oauth2.device.authorization.grant.enabled": "true" },
      }),
      describeClient("console", { secret: consoleSecret, redirectUris: [`${consoleUrl}/login/oidc/callback`] }),
    ],
  };
}

/**
 * Starts Keycloak with these people, each `{name, groups, emailVerified}`, and with the clients `odradek-cli` and
 * `console`. `oauth` is what brokers need.
 */
export async function startKeycloak(people, consoleUrl) {
  const url = await startServer();
  const consoleSecret = randomUUID();
  await callAdmin(url, "POST", "", describeRealm(people, consoleUrl, consoleSecret));
  const issuer = `${url}/realms/${REALM}`;
  return {
    oauth: { issuer, audience: ["kafka"], userNameClaim: "email", groupsClaim: "groups" },
    consoleSecret,
    async removeFromGroup(name, groupName) {
      const [user] = await callAdmin(url, "GET", `/${REALM}/users?exact=true&username=${name}`);
      const group = await callAdmin(url, "GET", `/${REALM}/group-by-path/${groupName}`);
      await callAdmin(url, "DELETE", `/${REALM}/users/${user.id}/groups/${group.id}`);
    },
  };
}

/** Submits Keycloak's login form, which the page shows or is about to show. */
export async function submitPassword(page, name) {
  await page.getByLabel("Username or email").fill(name);
  await page.getByLabel("Password", { exact: true }).fill(PASSWORD);
  await page.getByRole("button", { name: "Sign In" }).click();
}
