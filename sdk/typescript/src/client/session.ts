/** One run of a transaction. Its state decides what a step may do, and whether the function runs again. */

import type { Channel } from "./channel.js";
import {
  ConditionFailed,
  invalid,
  OwnWriteConflict,
  ServerFailed,
  SteleError,
  TransactionCommitted,
  Unavailable,
} from "./errors.js";
import type { Sent } from "./expected.js";
import type { WriteOptions } from "./options.js";
import { mayHaveHappened } from "./outcome.js";
import { ReadSet, type Target } from "./read-set.js";
import type { Committed } from "./results.js";
import { Step } from "./step.js";
import type { Request } from "./transport.js";
import type { VerifiedWrite } from "./verified-write.js";
import { Semaphore, soon } from "./waiting.js";

const ABORT_TIMEOUT_MS = 1_000;
const AWAIT_EACH = "await each step inside the function, and use `for … of` instead of `forEach(async …)`";

/** The response that opens a transaction. With `committed`, the transaction is a replay of that one. */
export interface Begun {
  session: string;
  read_seq: number;
  idempotency_key?: string;
  committed?: Committed;
}

type State =
  | { name: "open" }
  /** It cannot commit, even if the function has caught the error. */
  | { name: "spoiled"; failure: unknown }
  /** The commit was sent. The state stays if `commit` fails with an unknown outcome. */
  | { name: "in doubt"; commit: Promise<void> }
  | { name: "committed"; committed: Committed }
  /** It has no `failure` if the function's own error has ended it. */
  | { name: "aborted"; failure?: unknown };

/** Runs its steps one at a time, in order. */
export class Session {
  readonly channel: Channel;
  /** The transaction's id in the journal. */
  readonly tx: string;
  /** In a replay, what the idempotency key has committed. */
  readonly first: Committed | undefined;
  readonly reads: ReadSet;
  /** What its steps may have written. */
  readonly targets: Target[] = [];
  /** In a verified transaction, what it has sent, by the paths of the documents. */
  readonly sent: Map<string, Sent> | undefined;
  /** What `finish` has verified. */
  result: Committed | undefined;
  readonly #verified: VerifiedWrite | undefined;
  readonly #path: string;
  readonly #options: WriteOptions;
  readonly #key: string | undefined;
  readonly #turns = new Semaphore(1);
  readonly #failedSteps = new Map<Step<unknown>, unknown>();
  #state: State = { name: "open" };
  #hasReturned = false;
  #pending = 0;
  #requests = 0;

  constructor(channel: Channel, begun: Begun, options: WriteOptions, verified?: VerifiedWrite) {
    this.#verified = verified;
    this.sent = verified && new Map();
    this.channel = channel;
    this.tx = begun.committed?.tx ?? begun.session;
    this.first = begun.committed;
    this.reads = new ReadSet(begun.read_seq);
    this.#path = `/sessions/${encodeURIComponent(begun.session)}`;
    this.#key = begun.idempotency_key;
    this.#options = options;
  }

  /** Whether this run has certainly not committed, and another run may succeed. */
  get mayRunAgain(): boolean {
    return this.#state.name === "aborted" && callsForRerun(this.#state.failure);
  }

  get hasSent(): boolean {
    return this.#requests > 0;
  }

  /** Call `prepare` at once, so that it encodes the current values, and run its result in turn. */
  step<T>(prepare: () => () => Promise<T>): Promise<T> {
    if (this.#hasReturned) {
      this.#spoil(returnedEarly());
      return this.#refuse();
    }
    const step = new Step<T>((resolve) => resolve(this.#turns.run(prepare())));
    this.#pending++;
    step.observe(
      () => this.#pending--,
      (error) => {
        this.#pending--;
        this.#failedSteps.set(step, error);
      },
    );
    return step;
  }

  /** Send a request of the step that has its turn. A request that writes has `targets`. */
  async send<T>(request: Request): Promise<T> {
    if (this.#state.name !== "open") return this.#refuse();
    let isInDoubt = false;
    const numbered: Request = {
      ...request,
      path: this.#path + request.path,
      // An update or statement must not run twice, and browsers and proxies may resend a request.
      headers: { "Stele-Step": String(++this.#requests) },
      repeats: (error) => error.code === "rate-limited",
      onDoubt: () => {
        isInDoubt = request.targets !== undefined;
      },
    };
    try {
      const result = await this.channel.call<T>(numbered, this.#options);
      this.targets.push(...(request.targets ?? []));
      return result;
    } catch (error) {
      if (isInDoubt || callsForRerun(error) || error instanceof ServerFailed) this.#spoil(error);
      throw error;
    }
  }

  async run<T>(work: () => Promise<T>): Promise<T> {
    let result: T;
    try {
      if (this.#key !== (this.#verified ?? this.#options).idempotencyKey)
        throw invalid("the leader ignores the idempotency key of a transaction: upgrade the nodes");
      result = await work();
      await this.#endSteps();
      if (this.#state.name === "spoiled") throw this.#state.failure;
    } catch (error) {
      const failure = this.#state.name === "spoiled" ? this.#state.failure : undefined;
      await this.#abort(failure);
      throw failure ?? error;
    }
    const commit = this.#commit();
    this.#state = { name: "in doubt", commit };
    await commit;
    return result;
  }

  /** Verify the commit, if that was asked for. */
  async finish(): Promise<void> {
    if (this.#state.name !== "committed" || !this.sent?.size) return;
    this.result = await this.#verified?.check(this.#state.committed, this.sent.values());
  }

  /** Spoil the transaction if the function has returned without awaiting its steps. */
  async #endSteps(): Promise<void> {
    this.#hasReturned = true;
    for (const [step, error] of this.#failedSteps) if (!step.isAwaited) this.#spoil(error);
    if (this.#pending) this.#spoil(returnedEarly());
    // Callbacks that wait for neither a timer nor I/O start their steps now, before the commit.
    await new Promise<void>(soon);
  }

  #spoil(failure: unknown): void {
    if (this.#state.name === "open") this.#state = { name: "spoiled", failure };
  }

  /** Throw the error for a step of a transaction that is not open. */
  async #refuse(): Promise<never> {
    // Only an unknown outcome is also the step's error.
    if (this.#state.name === "in doubt") {
      await this.#state.commit.catch((error: unknown) => {
        if (this.#state.name === "in doubt") throw error;
      });
    }
    const state = this.#state;
    if (state.name === "spoiled") throw state.failure;
    if (state.name === "committed") {
      const message = `transaction ${this.tx} was committed without this step. Do not repeat it; ${AWAIT_EACH}`;
      throw new TransactionCommitted(message, state.committed);
    }
    throw invalid(`this run of the transaction has ended, and was not committed: ${AWAIT_EACH}`);
  }

  async #commit(): Promise<void> {
    try {
      // A repeated commit returns the first outcome, also from a new leader.
      const committed = await this.channel.write<Committed>(
        {
          method: "POST",
          path: `${this.#path}/commit`,
          expects: "committed",
          commits: { tx: this.tx, idempotencyKey: this.#key },
          targets: this.targets.length ? this.targets : undefined,
          prepare: this.sent?.size ? this.#verified?.prepare : undefined,
        },
        this.#options,
      );
      this.#state = { name: "committed", committed };
    } catch (failure) {
      // An enclosing transaction refuses the commit before it is sent.
      if (failure instanceof OwnWriteConflict) await this.#abort(failure);
      else if (!mayHaveHappened(failure)) this.#state = { name: "aborted", failure };
      throw failure;
    }
  }

  async #abort(failure: unknown): Promise<void> {
    this.#state = { name: "aborted", failure };
    try {
      const request: Request = {
        method: "DELETE",
        path: this.#path,
        expects: "no content",
        repeats: () => false,
      };
      await this.channel.call(request, { timeoutMs: ABORT_TIMEOUT_MS });
    } catch (error) {
      // The transaction expires anyway, and the caller needs the error that ended it.
      if (!(error instanceof SteleError)) throw error;
    }
  }
}

export function callsForRerun(error: unknown): error is SteleError {
  return error instanceof ConditionFailed || error instanceof Unavailable;
}

function returnedEarly(): SteleError {
  return invalid(
    `the function returned before its steps, so the transaction was not committed: ${AWAIT_EACH}`,
  );
}
