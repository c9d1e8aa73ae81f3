/** Keeps one client's writes to a document in the order of their calls. */

/** A write's place behind the unfinished writes of its documents. */
export class Turn {
  readonly documents: readonly string[];
  readonly blockers = new Set<Turn>();
  readonly followers: Turn[] = [];
  hasLeft = false;
  /** Called when the last blocker has ended. */
  onReady: (() => void) | undefined;

  constructor(documents: readonly string[]) {
    this.documents = documents;
  }

  /** Wait until all earlier writes of the documents have ended. */
  async ready(): Promise<void> {
    if (this.blockers.size) await new Promise<void>((resolve) => (this.onReady = resolve));
  }
}

/** The unfinished writes of one client. */
export class WriteOrder {
  readonly #last = new Map<string, Turn>();

  /** Take the last place for each document. The caller must pass the result to `leave`. */
  join(documents: readonly string[]): Turn {
    const turn = new Turn(documents);
    for (const document of documents) {
      const previous = this.#last.get(document);
      this.#last.set(document, turn);
      if (!previous || previous === turn || turn.blockers.has(previous)) continue;
      turn.blockers.add(previous);
      previous.followers.push(turn);
    }
    return turn;
  }

  /** End a write. A write that leaves early keeps its place, so that no follower passes its blockers. */
  leave(leaving: Turn): void {
    leaving.hasLeft = true;
    const ended = leaving.blockers.size ? [] : [leaving];
    for (const turn of ended) {
      for (const document of turn.documents)
        if (this.#last.get(document) === turn) this.#last.delete(document);
      for (const follower of turn.followers) {
        follower.blockers.delete(turn);
        if (follower.blockers.size) continue;
        if (follower.hasLeft) ended.push(follower);
        else follower.onReady?.();
      }
    }
  }
}
