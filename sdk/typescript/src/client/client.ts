import { isLedgerName } from "../format/names.js";
import { TrustPolicy } from "../verify/index.js";
import { Channel } from "./channel.js";
import { listOf, resultOf } from "./decoding.js";
import { checkOptions, encodeBody } from "./encoding.js";
import { hasCode, invalid, SteleError } from "./errors.js";
import { Guard } from "./guard.js";
import { Keys } from "./keys.js";
import { Ledger } from "./ledger.js";
import type { CallOptions, ClientOptions, LedgerOptions } from "./options.js";
import type { LedgerInfo } from "./results.js";
import { Transport, type WriteRequest } from "./transport.js";

/** A client of a cluster. Share one in a program; it needs no closing. */
export class Client {
  readonly #transport: Transport;
  readonly #options: ClientOptions;
  readonly #keys: Keys | undefined;
  readonly #guards = new Map<string, Guard>();
  readonly #writtenSeqs = new Map<string, number>();

  /** `endpoints` are URLs of nodes or proxies, as an array or separated by commas. */
  constructor(endpoints: string | readonly string[], options: ClientOptions = {}) {
    checkOptions(options, "token", "trust", "signers", "memory", "onWarning", "fetch", "batchWrites");
    if (typeof (options.batchWrites ?? true) !== "boolean") throw invalid("batchWrites is true or false");
    if ("signal" in options) throw invalid("signal is an option of each call, not of the client");
    const { trust, signers, memory } = options;
    if ((trust !== undefined || signers || memory) && !(trust instanceof TrustPolicy)) {
      throw invalid("to verify, give the option trust: await TrustPolicy.parse(text)");
    }
    this.#transport = new Transport(endpoints, options);
    this.#options = options;
    this.#keys = trust && new Keys(trust, memory);
  }

  /** A ledger by name. Sends nothing. */
  ledger(name: string): Ledger {
    return new Ledger(this.#channel(name), this.#guard(name));
  }

  /** Create a ledger, or change the given settings of an existing one. */
  async createLedger(name: string, options: LedgerOptions = {}): Promise<LedgerInfo> {
    checkOptions(options, "deletionProtection", "quotaSizeBytes");
    const channel = this.#channel(name);
    const body = encodeBody({
      deletion_protection: options.deletionProtection,
      quota_size_bytes: options.quotaSizeBytes,
    });
    const request: WriteRequest = { method: "PUT", path: "", body, expects: "ledger" };
    return resultOf(
      await (body === "{}" ? channel.write(request, options) : channel.writeAtMostOnce(request, options)),
    );
  }

  async ledgers(options: CallOptions = {}): Promise<LedgerInfo[]> {
    const { ledgers } = await this.#transport.call<{ ledgers: unknown }>({ path: "/v1/ledgers" }, options);
    return listOf(ledgers).map((each) => resultOf(each));
  }

  /** Delete a ledger with all its history. Its deletion protection must be off. */
  async deleteLedger(name: string, options: CallOptions = {}): Promise<void> {
    const channel = this.#channel(name);
    channel.binding.id = (await channel.call<{ id: string }>({ path: "", expects: "ledger" }, options)).id;
    try {
      await channel.call({ method: "DELETE", path: "", writes: true, expects: "no content" }, options);
    } catch (error) {
      const isRepeated = error instanceof SteleError && error.mayHaveHappened;
      if (!(isRepeated && hasCode(error, "ledger-unknown", "ledger-replaced"))) throw error;
    }
    await this.#forgetLedger(name);
  }

  /** Forget a ledger's checkpoints and the followed keys, as after a restore from a backup. */
  async forget(name: string): Promise<void> {
    await this.#forgetLedger(name);
    await this.#keys?.forget();
  }

  async #forgetLedger(name: string): Promise<void> {
    this.#writtenSeqs.delete(name);
    await this.#guard(name)?.forget();
  }

  #channel(name: string): Channel {
    if (typeof name !== "string" || !isLedgerName(name)) {
      throw invalid("a ledger name has 1 to 128 characters A-Z a-z 0-9 _ -, and does not begin with -");
    }
    const warn = this.#options.onWarning ?? ((warning) => console.warn(`Stele: ${warning}`));
    return new Channel(this.#transport, { name, writtenSeqs: this.#writtenSeqs, warn });
  }

  #guard(name: string): Guard | undefined {
    if (this.#keys && !this.#guards.has(name))
      this.#guards.set(name, new Guard(name, this.#keys, this.#options));
    return this.#guards.get(name);
  }
}
