// SPDX-License-Identifier: Apache-2.0
// A proxy between browser and console. It records requests, and can take away the console's defences, which shows that
// a check would notice their loss. The console itself has no such switch.

import { request as forward } from "node:http";
import { text } from "node:stream/consumers";
import { serve } from "./programs.js";

const ENTITIES = { "&lt;": "<", "&gt;": ">", "&quot;": '"', "&amp;": "&" };

/** Makes the scripts of the console treat their text as HTML. */
const APPEND_AS_HTML = `Element.prototype.append = function (...children) {
  for (const child of children) {
    if (typeof child === "string") this.insertAdjacentHTML("beforeend", child);
    else this.appendChild(child);
  }
};\n`;

function withoutEscaping(type) {
  if (type.startsWith("text/html")) return (page) => page.replace(/&(lt|gt|quot|amp);/g, (entity) => ENTITIES[entity]);
  if (type.includes("javascript")) return (script) => APPEND_AS_HTML + script;
}

/** Starts a proxy for the console at `url`. Its `requests` are `{method, path, status}`. */
export async function startProxy(url, { removesEscaping = false, removesPolicy = false } = {}) {
  const requests = [];
  const server = await serve((request, response) => {
    const { method, url: path } = request;
    const headers = { ...request.headers, "accept-encoding": "identity" };
    const upstream = forward({ host: "127.0.0.1", port: new URL(url).port, method, path, headers, agent: false });
    upstream.on("error", () => response.destroy());
    response.on("close", () => upstream.destroy());
    upstream.on("response", (answer) => {
      requests.push({ method, path, status: answer.statusCode });
      const rewrite = removesEscaping && withoutEscaping(answer.headers["content-type"] ?? "");
      if (rewrite) delete answer.headers["content-length"];
      if (removesPolicy) delete answer.headers["content-security-policy"];
      response.writeHead(answer.statusCode, answer.headers);
      if (rewrite)
        text(answer).then(
          (body) => response.end(rewrite(body)),
          () => response.destroy(),
        );
      else answer.on("error", () => response.destroy()).pipe(response);
    });
    request.pipe(upstream);
  });
  return { url: `http://localhost:${server.port}`, requests };
}
