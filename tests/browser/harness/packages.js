// SPDX-License-Identifier: Apache-2.0
// The npm packages. `tools/setup/install browser` keeps them in the cache folder, where `import` does not search.

import { execFileSync } from "node:child_process";
import { existsSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";

/** The root of the repository. */
export const checkout = fileURLToPath(new URL("../../..", import.meta.url));

const folder = execFileSync(join(checkout, "tools/setup/browser.sh"), ["--packages"], { encoding: "utf8" }).trim();
if (!existsSync(folder)) throw new Error(`${folder} is missing: run \`tools/setup/install browser\``);
const require = createRequire(join(folder, "package.json"));

/** The default export of a package. */
export async function load(name) {
  return (await import(pathToFileURL(require.resolve(name)))).default;
}
