/** Timers and queues that an AbortSignal ends. */

import { Unavailable } from "./errors.js";

/** A signal that follows `parent`, and aborts with Unavailable when its timer runs out. */
export class Deadline {
  readonly #controller = new AbortController();
  readonly signal: AbortSignal = this.#controller.signal;
  readonly #unfollow: () => void;
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(timeoutMs: number, parent: AbortSignal | undefined) {
    this.#unfollow = onAbort(parent, () => this.#controller.abort(parent?.reason));
    this.restart(timeoutMs);
  }

  restart(timeoutMs: number): void {
    this.pause();
    this.#timer = setTimeout(
      () => this.#controller.abort(new Unavailable("timeout", "no response in time")),
      timeoutMs,
    );
  }

  pause(): void {
    clearTimeout(this.#timer);
  }

  /** Release the timer, and cancel what still uses the signal. */
  close(): void {
    this.pause();
    this.#unfollow();
    this.#controller.abort();
  }
}

/** Many calls may share a signal, and Node.js warns of a leak from its eleventh listener on. */
const listenersBySignal = new WeakMap<AbortSignal, Set<() => void>>();

/** Returns a function that removes the listener. */
export function onAbort(signal: AbortSignal | undefined, listener: () => void): () => void {
  if (signal?.aborted) listener();
  const listeners = (signal && listenersBySignal.get(signal)) ?? new Set();
  if (signal) listenersBySignal.set(signal, listeners.add(listener));
  signal?.addEventListener("abort", notifyListeners);
  return () => {
    listeners.delete(listener);
    if (listeners.size === 0) signal?.removeEventListener("abort", notifyListeners);
  };
}

function notifyListeners(this: AbortSignal): void {
  for (const listener of listenersBySignal.get(this) ?? []) listener();
}

export function abortable<T>(work: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  return new Promise((resolve, reject) => {
    work.then(resolve, reject).finally(onAbort(signal, () => reject(signal?.reason)));
  });
}

export async function sleep(waitMs: number, signal: AbortSignal | undefined): Promise<void> {
  const timer = new Deadline(waitMs, signal);
  await new Promise<void>((resolve) => onAbort(timer.signal, resolve));
  timer.close();
  signal?.throwIfAborted();
}

/** Run a task after all pending promise reactions. A timer would wait, in a hidden tab for a second. */
export function soon(task: () => void): void {
  const { setImmediate } = globalThis as { setImmediate?: (task: () => void) => unknown };
  if (setImmediate) {
    setImmediate(task);
    return;
  }
  const { port1, port2 } = new MessageChannel();
  port1.addEventListener("message", () => {
    port1.close();
    task();
  });
  port1.start();
  port2.postMessage(null);
}

/** Exponential backoff with full jitter, up to a second. */
export function backoffMs(failures: number): number {
  return Math.random() * Math.min(1_000, 20 * 2 ** failures);
}

/** Runs a limited number of tasks at once, first come first served. */
export class Semaphore {
  #free: number;
  readonly #waiting = new Set<() => void>();

  constructor(size: number) {
    this.#free = size;
  }

  async run<T>(task: () => Promise<T>, signal?: AbortSignal): Promise<T> {
    signal?.throwIfAborted();
    if (this.#free > 0) this.#free--;
    else await this.#turn(signal);
    try {
      return await task();
    } finally {
      const [next] = this.#waiting;
      if (next) next();
      else this.#free++;
    }
  }

  #turn(signal: AbortSignal | undefined): Promise<void> {
    return new Promise((resolve, reject) => {
      const wake = () => {
        this.#waiting.delete(wake);
        unfollow();
        if (signal?.aborted) reject(signal.reason);
        else resolve();
      };
      const unfollow = onAbort(signal, wake);
      this.#waiting.add(wake);
    });
  }
}
