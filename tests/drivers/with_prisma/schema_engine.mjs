// Prisma's schema engine as WebAssembly. The native engine has the same statements, but is not on npm.

import { readFileSync } from "node:fs";
import { PrismaPg } from "@prisma/adapter-pg";
import { bindMigrationAwareSqlAdapterFactory } from "@prisma/driver-adapter-utils";
import * as glue from "@prisma/schema-engine-wasm/schema_engine_bg";
import pg from "pg";

const [CHAR, NAME, TEXT] = [18, 19, 25];
const filters = { externalTables: [], externalEnums: [] };
const code = readFileSync(new URL("node_modules/@prisma/schema-engine-wasm/schema_engine_bg.wasm", import.meta.url));
const { instance } = await WebAssembly.instantiate(code, { "./schema_engine_bg.js": glue });
glue.__wbg_set_wasm(instance.exports);
instance.exports.__wbindgen_start?.();

const container = (content) => ({ files: [{ path: "schema.prisma", content }] });

// Like the native engine, use one connection, send a script whole, and read "char" and name.
async function withEngine(schema, work) {
  const pool = new pg.Pool({ max: 1 });
  const query = pool.query.bind(pool);
  pool.query = async (...values) => {
    const result = await query(...values);
    for (const field of result.fields ?? []) if ([CHAR, NAME].includes(field.dataTypeID)) field.dataTypeID = TEXT;
    return result;
  };
  const factory = new PrismaPg(pool);
  const adapter = await factory.connect();
  adapter.executeScript = async (script) => void (await pool.query(script));
  factory.connect = async () => adapter;
  const bound = bindMigrationAwareSqlAdapterFactory(factory);
  try {
    return await work(await glue.SchemaEngine.new({ datamodels: [["schema.prisma", schema]] }, () => {}, bound));
  } finally {
    await pool.end();
  }
}

export function script(schema) {
  const to = { tag: "schemaDatamodel", ...container(schema) };
  const input = { from: { tag: "empty" }, to, script: true, exitCode: null, filters };
  return withEngine(schema, async (engine) => (await engine.diff(input)).stdout);
}

export function deploy(schema, scripts) {
  const migrationDirectories = scripts.map((value, number) => ({
    path: `${number}_step`,
    migrationFile: { path: "migration.sql", content: { tag: "ok", value } },
  }));
  const lockfile = { path: "migration_lock.toml", content: null };
  const migrationsList = { baseDir: ".", lockfile, shadowDbInitScript: "", migrationDirectories };
  return withEngine(schema, (engine) => engine.applyMigrations({ migrationsList, filters }));
}

export function reset(schema) {
  return withEngine(schema, (engine) => engine.reset({ filter: filters }));
}

export function push(schema) {
  return withEngine(schema, (engine) => engine.schemaPush({ force: true, schema: container(schema), filters }));
}

export function pull(schema) {
  const input = { baseDirectoryPath: ".", force: true, compositeTypeDepth: 0, namespaces: null };
  return withEngine(schema, (engine) => engine.introspect({ schema: container(schema), ...input }));
}
