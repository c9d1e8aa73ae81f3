// Bundles the verifier for the console. The result is committed, so that a node needs no Node.js.
// With --check, it only fails if the committed file is stale.

import { readFile, writeFile } from "node:fs/promises";
import { fileURLToPath } from "node:url";
import { build } from "esbuild";

const target = new URL("../../../node/console/assets/verify.js", import.meta.url);
const { outputFiles } = await build({
  absWorkingDir: fileURLToPath(new URL("..", import.meta.url)),
  entryPoints: ["src/verify/console.ts"],
  banner: { js: "// @generated from sdk/typescript/src by `npm run console`. Do not edit." },
  bundle: true,
  format: "esm",
  target: "es2022",
  write: false,
});
const [{ text }] = outputFiles;

if (!process.argv.includes("--check")) {
  await writeFile(target, text);
} else if (text !== (await readFile(target, "utf8"))) {
  console.error("node/console/assets/verify.js is stale: run `npm run console` in sdk/typescript");
  process.exitCode = 1;
}
