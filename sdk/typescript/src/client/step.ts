/** The promise of a transaction's step. It notes whether the program would receive its error. */
export class Step<T> extends Promise<T> {
  /** Shared with the promises to which `then` passes the error on. */
  #watch = { isAwaited: false };

  get isAwaited(): boolean {
    return this.#watch.isAwaited;
  }

  /** Follow the step without awaiting it. Its error is then not an unhandled rejection. */
  observe(onSuccess: () => void, onError: (error: unknown) => void): void {
    void super.then(onSuccess, onError);
  }

  // biome-ignore lint/suspicious/noThenProperty: `await` calls this method of a subclass of Promise.
  override then<A = T, B = never>(
    onSuccess?: ((value: T) => A | PromiseLike<A>) | null,
    onError?: ((error: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    const next = super.then(onSuccess, onError) as Step<A | B>;
    if (onError) this.#watch.isAwaited = true;
    else next.#watch = this.#watch;
    return next;
  }
}
