// A promise for work that only its result needs.

/** It starts its work at the first `then`, which `await`, `catch` and `Promise.all` also call. */
export class LazyPromise<Result> extends Promise<Result> {
  /** Derived promises are ordinary ones. */
  static override readonly [Symbol.species] = Promise;

  #start: (() => void) | undefined;

  constructor(work: () => Promise<Result>) {
    let start: (() => void) | undefined;
    super((resolve) => (start = () => resolve(work())));
    this.#start = start;
  }

  override then<Fulfilled = Result, Rejected = never>(
    onFulfilled?: ((result: Result) => Fulfilled | PromiseLike<Fulfilled>) | null,
    onRejected?: ((reason: unknown) => Rejected | PromiseLike<Rejected>) | null,
  ): Promise<Fulfilled | Rejected> {
    const start = this.#start;
    this.#start = undefined;
    start?.();
    return super.then(onFulfilled, onRejected);
  }
}
