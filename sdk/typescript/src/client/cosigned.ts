/** Queries whose answer a quorum of replicas has computed and signed. */

import { checkQuestion, replicaPolicy, verifyAnswer } from "../verify/answer.js";
import { type TrustPolicy, VerificationError } from "../verify/index.js";
import type { Channel } from "./channel.js";
import { exactParameters, type Types, withTypes } from "./decoding.js";
import { encode, isPlainObject } from "./encoding.js";
import { invalid } from "./errors.js";
import type { QueryOptions, RowsOptions } from "./options.js";
import type { Prover } from "./prover.js";
import { checkStatement, decimalsIn, QUERY_TIMEOUT_MS, withTimeout } from "./queries.js";
import { momentOf, viewQuery } from "./reads.js";
import type { QueryResult } from "./results.js";

export async function cosignedQuery<T>(
  channel: Channel,
  prover: Prover,
  statement: string,
  parameters: readonly unknown[],
  options: QueryOptions,
): Promise<QueryResult<T>> {
  checkStatement(statement, parameters);
  if (options.complete || options.idempotencyKey !== undefined)
    throw invalid("cosigned cannot be combined with complete or idempotencyKey");
  encode(statement, "statement"); // Refuses a lone surrogate.
  const exact = exactParameters(encode(parameters, "parameters"), decimalsIn(parameters));
  const asked = { statement, ...exact, strict: options.strict };
  const [moment, query, body] = [momentOf(options), viewQuery(options), JSON.stringify(asked)];
  const { receipt, signers, replicas } = await prover.ask(
    ({ policy, origin }) =>
      withTimeout(
        {
          method: "POST",
          path: "/query/cosigned",
          query: { ...query, signers: quorumOf(policy, origin) },
          body,
          attemptTimeoutMs: QUERY_TIMEOUT_MS,
        },
        options,
      ),
    options,
    async (response, verifier) => {
      const answer = await verifyAnswer(response, verifier);
      checkQuestion(answer, { ...asked, moment });
      return answer;
    },
  );
  for (const warning of receipt.warnings) channel.binding.warn(warning);
  const rows = receipt.rows.map((row) => inOrderOf(receipt.columns, row));
  return {
    rows: withTypes(rows, receipt.row_types as Types) as T[],
    warnings: receipt.warnings,
    readSeq: receipt.read_seq,
    complete: false,
    erased: receipt.erased,
    cosignedBy: signers,
    replicas,
    receipt: `${JSON.stringify(receipt)}\n`,
  };
}

/** The signatures cover the whole answer, so it is not streamed. */
export async function* cosignedRows<T>(
  channel: Channel,
  prover: Prover,
  statement: string,
  parameters: readonly unknown[],
  options: RowsOptions,
): AsyncGenerator<T> {
  const { rows, erased = 0 } = await cosignedQuery<T>(channel, prover, statement, parameters, options);
  options.onErased?.(erased);
  yield* rows;
}

/** A policy without replicas is the caller's mistake, and no failed verification. */
function quorumOf(policy: TrustPolicy, origin: string): string {
  try {
    return replicaPolicy(policy, origin).cosigners();
  } catch (error) {
    throw error instanceof VerificationError ? invalid(error.message) : error;
  }
}

/** A receipt has the members of a row sorted by name. */
function inOrderOf(columns: string[], row: unknown): unknown {
  if (!isPlainObject(row)) return row;
  return {
    ...Object.fromEntries(columns.filter((name) => Object.hasOwn(row, name)).map((name) => [name, null])),
    ...row,
  };
}
