/** Requests with proofs. A response counts only if it is signed, recent, and of the known journal. */

import { FormatError } from "../format/errors.js";
import { isObject, type Json, parseJson } from "../format/json.js";
import {
  type Checkpoint,
  isRefusal,
  type ProofVerifier,
  type TrustPolicy,
  NotProvable as Unprovable,
  VerificationError,
} from "../verify/index.js";
import type { Channel } from "./channel.js";
import { errorOf, hasCode, NotFound, NotProvable, SteleError, VerificationFailed } from "./errors.js";
import { contradiction, type Guard, type Remembered } from "./guard.js";
import type { ReadOptions } from "./options.js";
import type { Query, Request, Stream } from "./transport.js";
import { sleep } from "./waiting.js";

const FOLLOW_KEYS_PAUSE_MS = 1_000;
/** The time that a change of keys has to be cosigned. */
const FOLLOW_KEYS_TIMEOUT_MS = 10_000;

/** Verifies a response's body, or a NotFound that has a proof. */
type Verify<T> = (response: Json | NotFound, verifier: ProofVerifier) => Promise<T>;

export class Prover {
  readonly channel: Channel;
  readonly guard: Guard;
  readonly #awaited: Query | undefined;

  /** `awaited` names cosignatures that the policy does not demand. Their absence is not retried. */
  constructor(channel: Channel, guard: Guard, awaited?: Query) {
    this.#awaited = awaited;
    this.channel = channel;
    this.guard = guard;
  }

  async read<T extends { checkpoint: Checkpoint }>(
    request: Request,
    options: ReadOptions,
    verify: Verify<T>,
  ): Promise<T> {
    const send = (full: Request) => this.channel.call(full, options, parseJson);
    const proved = { ...request, query: { ...request.query, proof: "true" } };
    try {
      return await this.#withCurrentKeys(options, (policy) =>
        this.#read(policy, () => proved, options, send, verify),
      );
    } catch (cause) {
      throw clientError(cause);
    }
  }

  /** As `read`, for a request that depends on the policy. An unknown table or block is reported without a proof. */
  async ask<T extends { checkpoint: Checkpoint }>(
    requestOf: (verifier: ProofVerifier) => Request,
    options: ReadOptions,
    verify: Verify<T>,
  ): Promise<T> {
    const send = (full: Request) => this.channel.call(full, options, parseJson);
    try {
      return await this.#withCurrentKeys(options, (policy) =>
        this.#read(policy, requestOf, options, send, verify, (error) => hasCode(error, "ledger-unknown")),
      );
    } catch (cause) {
      throw clientError(cause);
    }
  }

  /** Open a stream, and verify its first line. The caller verifies the rest, and must close it. */
  async open<T extends { checkpoint: Checkpoint }>(
    request: Request,
    options: ReadOptions,
    silenceMs: number,
    verify: Verify<T>,
  ) {
    let stream: Stream | undefined;
    let rest = parsedLines([]);
    const close = () => stream?.close();
    const send = async (full: Request) => {
      close();
      stream = await this.channel
        .open({ ...full, mayEnd: true }, options, silenceMs)
        .catch((cause: unknown) => {
          // The index or table may have been dropped just now, which this route does not prove.
          const isDropped = cause instanceof NotFound && !hasCode(cause, "ledger-unknown", "block-unknown");
          throw isDropped ? new NotProvable("not-provable", cause.message, { cause }) : cause;
        });
      rest = parsedLines(stream.lines);
      return (await rest.next()).value ?? null;
    };
    try {
      const head = await this.#withCurrentKeys(options, (policy) =>
        this.#read(policy, () => request, options, send, verify),
      );
      return { head, rest, close };
    } catch (cause) {
      close();
      throw clientError(cause);
    }
  }

  signedSinceSeq(table: string): Promise<number | undefined> {
    return this.guard.signedSinceSeq(table);
  }

  /** Missing signatures may mean that keys were replaced. An invalid proof is never retried. */
  async #withCurrentKeys<T>(options: ReadOptions, read: (policy: TrustPolicy) => Promise<T>): Promise<T> {
    const { transport } = this.channel;
    const { keys } = this.guard;
    const begunMs = performance.now();
    for (let isFirst = true; ; isFirst = false) {
      const policy = await keys.policy();
      try {
        return await read(policy);
      } catch (error) {
        if (this.#awaited && error instanceof SteleError) throw error;
        const isUnknown = hasCode(error, "cosigners-unknown");
        const isUnsigned = error instanceof VerificationError && error.code === "unsigned";
        if (!(isUnknown || hasCode(error, "not-cosigned") || (isUnsigned && isFirst))) throw error;
        const refusal = isUnknown
          ? new VerificationError(
              "unsigned",
              `the policy's keys do not sign here: ${error}. If the operators confirm a recovery or a move, write a new policy with "stele policy make"`,
            )
          : error;
        const patienceMs = Math.min(
          transport.timeoutMs(options),
          isUnknown ? FOLLOW_KEYS_TIMEOUT_MS : Infinity,
        );
        if (performance.now() - begunMs > patienceMs) throw refusal;
        if (!isFirst) await sleep(FOLLOW_KEYS_PAUSE_MS, options.signal);
        await keys.follow(policy, this.channel, options).catch((failure: unknown) => {
          // A NotFound about the ledger of keys would look like the absence of the document.
          throw failure instanceof NotFound ? refusal : failure;
        });
      }
    }
  }

  async #read<T extends { checkpoint: Checkpoint }>(
    policy: TrustPolicy,
    requestOf: (verifier: ProofVerifier) => Request,
    options: ReadOptions,
    send: (request: Request) => Promise<Json>,
    verify: Verify<T>,
    needsProof: (error: NotFound) => boolean = () => true,
  ): Promise<T> {
    const channel = this.channel;
    const known = await this.guard.newest();
    const isStrong = options.consistency !== "snapshot";
    const minSeq = Math.max(options.minSeq ?? -1, isStrong ? channel.writtenSeq : -1);
    const knownSeq = Math.max((known?.size ?? 0) - 1, channel.writtenSeq);
    const refuse = (error: unknown): never => {
      throw error instanceof NotFound && needsProof(error)
        ? unprovedAbsence(error, options, knownSeq, known)
        : error;
    };
    const verifier = await this.guard.verifier(policy, known, channel, options).catch(refuse);
    const request = requestOf(verifier);
    const query = {
      ...request.query,
      since: request.query?.proof ? known?.size : undefined,
      cosigners: policy.cosigners() || undefined,
      ...this.#awaited,
      min_seq: minSeq < 0 ? undefined : minSeq,
    };
    const repeats = (error: SteleError) => !hasCode(error, "not-cosigned");
    const response = await send({ ...request, query, repeats }).catch((error: unknown) =>
      error instanceof NotFound && error.problem?.proof ? error : refuse(error),
    );
    const result = await verify(response, verifier);
    const { size, note } = result.checkpoint;
    const floorSeq = Math.max(minSeq, isStrong ? knownSeq : -1);
    if (size <= floorSeq) {
      throw contradiction("rollback", `the response is from before block ${floorSeq}`, known, { note });
    }
    await this.guard.admit(result.checkpoint, verifier.ledgerId, channel, options, Object(response).extends);
    return result;
  }
}

/** The client's error for one of the verifier. Others are unchanged. */
export function clientError(cause: unknown): unknown {
  if (cause instanceof FormatError) return new VerificationFailed("malformed", cause.message, { cause });
  if (cause instanceof Unprovable)
    return Object.assign(new NotProvable("not-provable", cause.message), {
      missingIndex: cause.missingIndex,
    });
  if (!(cause instanceof VerificationError)) return cause;
  const kind = isRefusal(cause) ? VerificationFailed : SteleError;
  return new kind(cause.code, `the response is not proved: ${cause.message}`, { cause });
}

async function* parsedLines(
  lines: Iterable<string> | AsyncIterable<string>,
): AsyncGenerator<Json, undefined> {
  for await (const line of lines) {
    const value = parseJson(line);
    if (isObject(value) && value.problem) throw errorOf(value.problem);
    yield value;
  }
}

/** A server may deny a ledger, or a block that the caller named, unless the client knows of it. */
function unprovedAbsence(
  error: NotFound,
  options: ReadOptions,
  knownSeq: number,
  known: Remembered | undefined,
): SteleError {
  if (!hasCode(error, "ledger-unknown", "block-unknown")) {
    return new VerificationFailed(
      "incomplete",
      `the server responds with ${error.code}, and does not prove it`,
    );
  }
  const deniedSeq =
    error.code === "ledger-unknown" ? 0 : Math.max(options.asOfSeq ?? -1, options.minSeq ?? -1);
  if (deniedSeq > knownSeq) return error;
  const what = `the server denies what it has shown or acknowledged: ${error.message}`;
  return Object.assign(contradiction("rollback", what, known), { cause: error });
}
