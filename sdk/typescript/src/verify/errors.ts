/** Errors of verification. Trust a value only after its check has returned without one. */

import { FormatError } from "../format/errors.js";

export type VerificationCode =
  | "malformed"
  | "unsigned"
  | "invalid-signature"
  | "unapproved"
  | "invalid-proof"
  | "mismatch"
  | "broken-chain"
  | "incomplete"
  | "invalid-policy"
  | "invalid-timestamp"
  | "client-outdated"
  | "unsupported";

/** A failed check. */
export class VerificationError extends Error {
  override name = "VerificationError";

  constructor(
    readonly code: VerificationCode,
    message: string,
    options?: { cause?: unknown },
  ) {
    super(message, options);
  }
}

/** A record or file of a newer version. Nothing was verified, and nothing points to tampering. */
export class NewerFormat extends VerificationError {
  override name = "NewerFormat";

  constructor(what: string) {
    super(
      "client-outdated",
      `upgrade the client: a newer version of Stele wrote this, and nothing was verified (${what})`,
    );
  }
}

/** A check that this package or runtime cannot make. Nothing points to tampering. */
export class Unsupported extends VerificationError {
  override name = "Unsupported";

  constructor(message: string, options?: { cause?: unknown }) {
    super("unsupported", message, options);
  }
}

/** A statement that no index can prove complete, or that this package cannot evaluate. */
export class NotProvable extends Unsupported {
  override name = "NotProvable";

  /** `missingIndex` is the statement that creates the index, if one would help. */
  constructor(
    reason: string,
    readonly missingIndex?: string,
  ) {
    super(`the query cannot be proved complete here: ${reason}`);
  }
}

export function provable(holds: unknown, reason: string): asserts holds {
  if (!holds) throw new NotProvable(reason);
}

/** Whether the error refutes the input, rather than reporting that it could not be checked. */
export function isRefusal(error: unknown): error is VerificationError {
  return (
    error instanceof VerificationError && !(error instanceof NewerFormat || error instanceof Unsupported)
  );
}

export function ensure(holds: unknown, code: VerificationCode, message: string): asserts holds {
  if (!holds) throw new VerificationError(code, message);
}

export function expect<T extends string | number | null>(
  what: string,
  expected: T,
  found: T,
  code: VerificationCode = "mismatch",
): void {
  if (expected !== found)
    throw new VerificationError(code, `${what}: expected ${brief(expected)}, found ${brief(found)}`);
}

/** Untrusted text for a message: short, and on one line. */
export function brief(value: string | number | null): string {
  return JSON.stringify(String(value).slice(0, 200)).slice(1, -1);
}

/** Reports a FormatError of `decode` as a failed check. */
export function decoded<T>(what: string, decode: () => T, code: VerificationCode = "malformed"): T {
  try {
    return decode();
  } catch (cause) {
    throw cause instanceof FormatError
      ? new VerificationError(code, `${what}: ${cause.message}`, { cause })
      : cause;
  }
}

/** The result of a check, or undefined if it refuses its input. */
export async function unlessRefused<T>(check: () => T | Promise<T>): Promise<T | undefined> {
  try {
    return await check();
  } catch (error) {
    if (isRefusal(error)) return undefined;
    throw error;
  }
}
