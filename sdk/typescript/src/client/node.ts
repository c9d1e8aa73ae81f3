/** The entry point "stele-ledger/node": the parts that need Node.js. */

/// <reference types="node" />

import { mkdir, readFile, rename, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { sha256, toHex, utf8 } from "../format/bytes.js";
import { randomId } from "./encoding.js";
import type { Memory } from "./memory.js";

/** Remembers checkpoints in a directory, in files that are replaced atomically. */
export class FileMemory implements Memory {
  readonly #directory: string;

  constructor(directory: string) {
    this.#directory = directory;
  }

  async getItem(name: string): Promise<string | null> {
    try {
      return await readFile(await this.#path(name), "utf8");
    } catch (error) {
      if ((error as { code?: string }).code === "ENOENT") return null;
      throw error;
    }
  }

  async setItem(name: string, value: string): Promise<void> {
    await mkdir(this.#directory, { recursive: true, mode: 0o700 });
    const temporary = join(this.#directory, `${randomId()}.tmp`);
    try {
      await writeFile(temporary, value, { flush: true });
      await rename(temporary, await this.#path(name));
    } finally {
      await rm(temporary, { force: true });
    }
  }

  async removeItem(name: string): Promise<void> {
    await rm(await this.#path(name), { force: true });
  }

  /** Hashed, because names of ledgers may differ only in case. */
  async #path(name: string): Promise<string> {
    return join(this.#directory, `${toHex(await sha256(utf8(name)))}.json`);
  }
}
