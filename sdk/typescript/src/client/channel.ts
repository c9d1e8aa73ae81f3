import { Forbidden, NotFound } from "./errors.js";
import type { CallOptions, WriteOptions } from "./options.js";
import { followed } from "./outside-writes.js";
import type { Acknowledged } from "./read-set.js";
import type { Request, Stream, Transport, WriteRequest } from "./transport.js";

/** What the channels of one Ledger and of its `withContext` copies share. */
export interface Binding {
  readonly name: string;
  /** The newest block that was acknowledged to the client, by ledger. */
  readonly writtenSeqs: Map<string, number>;
  readonly warn: (warning: string) => void;
  /** From the first response, so that no request reaches a later ledger of the same name. */
  id?: string | undefined;
  /** Whether it was logged that the ledger's import is unfinished. */
  hasWarnedOfImport?: boolean;
}

/** Sends requests about one ledger. Their paths are relative to it. */
export class Channel {
  readonly transport: Transport;
  readonly binding: Binding;
  readonly context: string | undefined;

  constructor(transport: Transport, binding: Binding, context?: string) {
    this.transport = transport;
    this.binding = binding;
    this.context = context;
  }

  /** -1 before the client's first write. */
  get writtenSeq(): number {
    return this.binding.writtenSeqs.get(this.binding.name) ?? -1;
  }

  call<T = object>(request: Request, options: CallOptions, parse?: (text: string) => T): Promise<T> {
    return this.transport.call(this.#bound(request), options, parse);
  }

  /** Read the ledger `$system` of this ledger's cluster. A proxy routes by the header. */
  callSystem<T>(request: Request, options: CallOptions, parse?: (text: string) => T): Promise<T> {
    const headers = { "Stele-Ledger": this.binding.name };
    return this.transport.call(
      { ...request, path: `/v1/ledgers/$system${request.path}`, headers },
      options,
      parse,
    );
  }

  /** Send a write. Later proofs must cover its block. */
  async write<T = object>(request: WriteRequest, options: WriteOptions): Promise<T> {
    const headers = { ...request.headers, ...(this.context && { "Stele-Context": this.context }) };
    const response = await followed(this, request, options.idempotencyKey, () =>
      this.call<T & Acknowledged>({ ...request, headers, writes: true }, options),
    );
    const seq = response.seq ?? response.read_seq ?? response.created_seq ?? -1;
    if (seq > this.writtenSeq) this.binding.writtenSeqs.set(this.binding.name, seq);
    return response;
  }

  /** Send a write whose second execution could undo what others have done since the first. */
  async writeAtMostOnce<T = object>(request: WriteRequest, options: CallOptions): Promise<T> {
    // Find a live endpoint first: a browser cannot tell a refused connection from a lost response.
    await this.call({ path: "" }, options).catch((error: unknown) => {
      if (!(error instanceof NotFound || error instanceof Forbidden)) throw error;
    });
    return this.write({ ...request, repeats: (_, mayHaveHappened) => !mayHaveHappened }, options);
  }

  open(request: Request, options: CallOptions, silenceMs: number): Promise<Stream> {
    return this.transport.open(this.#bound(request), options, silenceMs);
  }

  #bound(request: Request): Request {
    return {
      ...request,
      path: `/v1/ledgers/${this.binding.name}${request.path}`,
      query: { ...request.query, ledger_id: this.binding.id },
      onHeaders: (headers) => {
        this.binding.id ??= headers.get("Stele-Ledger-Id") ?? undefined;
        if (headers.get("Stele-Copy") === "importing" && !this.binding.hasWarnedOfImport) {
          this.binding.hasWarnedOfImport = true;
          // Not `onWarning`, which may throw: the read is a correct call.
          console.warn(`Stele: ledger ${this.binding.name} is an unfinished import, so it may lack blocks`);
        }
      },
    };
  }
}
