// SPDX-License-Identifier: Apache-2.0
// A real OpenID provider whose access tokens are JWTs for the brokers. It accepts any name and password.

import { generateKeyPairSync, randomUUID } from "node:crypto";
import { load } from "./packages.js";
import { serve } from "./programs.js";

/**
 * Starts a provider that knows the console at `consoleUrl`. For browsers its address is another site than localhost.
 * `oauth` is what brokers need, `lastAccessToken` the token of the latest login.
 */
export async function startProvider(consoleUrl) {
  const Provider = await load("oidc-provider");
  const server = await serve();
  const issuer = `http://127.0.0.1:${server.port}`;
  const client = {
    client_id: "console",
    client_secret: randomUUID(),
    redirect_uris: [`${consoleUrl}/login/oidc/callback`],
  };
  const key = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" });
  const provider = new Provider(issuer, {
    clients: [client],
    jwks: { keys: [{ ...key, kid: "first", use: "sig", alg: "RS256" }] },
    cookies: { keys: [randomUUID()] },
    pkce: { required: () => true },
    findAccount: (_, accountId) => ({ accountId, claims: () => ({ sub: accountId }) }),
    ttl: Object.fromEntries(["AccessToken", "Grant", "IdToken", "Interaction", "Session"].map((kind) => [kind, 7200])),
    features: {
      resourceIndicators: {
        defaultResource: () => "urn:kafka",
        useGrantedResource: () => true,
        getResourceServerInfo: () => ({ scope: "openid profile", audience: "kafka", accessTokenFormat: "jwt" }),
      },
    },
  });
  const result = { client, oauth: { issuer, jwksUri: `${issuer}/jwks`, audience: ["kafka"] } };
  provider.on("grant.success", (context) => (result.lastAccessToken = context.body.access_token));
  server.on("request", provider.callback());
  return result;
}
