/** Trust policies: the keys of logs, and a quorum of cosigners (https://c2sp.org/tlog-policy). */

import { toHex } from "../format/bytes.js";
import { brief, ensure, isRefusal, Unsupported, VerificationError } from "./errors.js";
import {
  COSIGNATURE,
  ED25519,
  includesKey,
  ML_DSA_44,
  makeKey,
  parseNoteKey,
  type VerifierKey,
} from "./note.js";
import { clusterOf, ledgerOf } from "./origin.js";

/** Why a genuine checkpoint may lack the signatures of a policy. */
export const OTHER_KEYS =
  "A key rotation, a recovery or a move has this effect. After a routine rotation, run `stele policy update`; else use the policy of the checkpoint's time and cluster, unless its keys were stolen";

export const NO_QUORUM = "none";

const FORMER = "#stele-former-keys";
const POLICY_LENGTH_MAX = 1 << 18;
const POLICY_ENTRIES_MAX = 256;

/** A group counts as a cosigner if at least `required` of its members cosigned. */
export interface Group {
  readonly required: number;
  readonly members: readonly string[];
}

/** Keys of a cluster's log and replicas that were valid together, until the first one was replaced. */
export interface FormerKeys {
  readonly replacedAt: string;
  readonly log: VerifierKey;
  readonly replicas: readonly VerifierKey[];
}

/** Accepts a checkpoint if one of `logs` signed it and `quorum` cosigned it. Create one with `parse` or `ofKeys`. */
export class TrustPolicy {
  constructor(
    readonly logs: readonly VerifierKey[],
    readonly witnesses: ReadonlyMap<string, VerifierKey>,
    readonly groups: ReadonlyMap<string, Group>,
    readonly quorum: string,
    /** The witnesses that have a URL, which no replica has. */
    readonly outsiders: ReadonlySet<string> = new Set(),
    /** Only `verifyReceipt` uses these. A policy that is derived from this one has none. */
    readonly former: readonly FormerKeys[] = [],
  ) {
    demand(logs.length, "the policy names no log");
    if ([...witnesses.values()].some((key) => key.type === ML_DSA_44)) {
      throw new Unsupported("this verifier cannot check ML-DSA keys; make a policy without --ml-dsa");
    }
    checkKeys(logs, ED25519, "log");
    checkKeys([...witnesses.values()], COSIGNATURE, "witness");
    const unused = new Set(witnesses.keys());
    for (const [name, { required, members }] of groups) {
      demand(
        1 <= required && required <= members.length,
        `the threshold of group ${name} must be 1 to ${members.length}`,
      );
      for (const member of members) demand(unused.delete(member), `${member} is a member twice`);
      unused.add(name);
    }
  }

  /** Reads a policy file, as `stele policy make` writes it, also one saved on Windows. */
  static async parse(text: string): Promise<TrustPolicy> {
    demand(
      typeof text === "string" && text.length <= POLICY_LENGTH_MAX,
      `a policy is a string of at most ${POLICY_LENGTH_MAX} characters`,
    );
    const lines = text.replace(/^\ufeff/, "").split(/\r?\n/);
    demand(lines.pop() === "", "each line of a policy ends in a newline; the file may be cut off");
    const reader = new Reader();
    for (const [index, line] of lines.entries())
      await asPolicy(`policy, line ${index + 1}`, reader.read(line));
    demand(reader.quorum, "the policy has no quorum line");
    const { logs, witnesses, groups, quorum, outsiders, former } = reader;
    return new TrustPolicy(logs, witnesses, groups, quorum, outsiders, former);
  }

  /** Trusts these keys of logs, without cosigners. Every node of a cluster can sign with its log key. */
  static async ofKeys(...verifierKeys: string[]): Promise<TrustPolicy> {
    const logs = await asPolicy(
      "log key",
      Promise.all(verifierKeys.map((each) => parseNoteKey(String(each).trim()))),
    );
    return new TrustPolicy(logs, new Map(), new Map(), NO_QUORUM);
  }

  /** The origin of a ledger's log. The untrusted `shownOrigin` only tells whether a deleted ledger had the name. */
  originOf(ledger: string, shownOrigin = ""): string {
    const named = this.logs.find((key) => ledgerOf(key.name) === ledger);
    if (named) return named.name;
    const [cluster, ...others] = new Set(this.logs.map((key) => clusterOf(key.name)));
    demand(
      others.length === 0,
      `no trusted key names ledger ${ledger}, and the keys are of several clusters`,
    );
    return clusterOf(shownOrigin) === cluster && ledgerOf(shownOrigin) === ledger
      ? shownOrigin
      : `${cluster}/${ledger}`;
  }

  /** The keys that may sign for a log. A cluster has one key, so that of one ledger covers its others. */
  async logKeys(origin: string): Promise<VerifierKey[]> {
    const exact = this.logs.filter((key) => key.name === origin);
    if (exact.length) return exact;
    const [cluster, ledger] = [clusterOf(origin), ledgerOf(origin)];
    const keys = this.logs.filter((key) => clusterOf(key.name) === cluster);
    ensure(
      cluster && ledger && keys.length,
      "unsigned",
      `no log of the policy covers ${brief(origin)}. ${OTHER_KEYS}`,
    );
    // A server could otherwise delete a ledger, and create it again with other contents.
    ensure(
      keys.every((key) => ledgerOf(key.name) !== ledger),
      "mismatch",
      `the policy is for another ledger named ${brief(ledger)}; one was deleted, and one created again`,
    );
    return Promise.all(keys.map((key) => makeKey(origin, key.type, key.publicKey)));
  }

  /** The policy without outside witnesses. A group keeps its threshold, or needs all that remain. */
  ofReplicas(origin: string): TrustPolicy {
    const replicas = new Map(
      [...this.witnesses].filter(
        ([name, key]) => !this.outsiders.has(name) && clusterOf(key.name) === clusterOf(origin),
      ),
    );
    const groups = new Map<string, Group>();
    const remains = (name: string) => replicas.has(name) || groups.has(name);
    for (const [name, group] of this.groups) {
      const members = group.members.filter(remains);
      if (members.length) groups.set(name, { required: Math.min(group.required, members.length), members });
    }
    return new TrustPolicy(this.logs, replicas, groups, remains(this.quorum) ? this.quorum : NO_QUORUM);
  }

  /** The names of the witnesses among these verified signers. Throws unless they meet the quorum. */
  checkQuorum(signers: readonly VerifierKey[], what = "checkpoint", likelyCause = OTHER_KEYS): string[] {
    const names = [...this.witnesses].filter(([, key]) => includesKey(signers, key)).map(([name]) => name);
    const met = new Set([NO_QUORUM, ...names]);
    // Groups name only earlier lines, so one pass evaluates all of them.
    for (const [name, { required, members }] of this.groups) {
      if (members.filter((member) => met.has(member)).length >= required) met.add(name);
    }
    ensure(
      met.has(this.quorum),
      "unsigned",
      `the ${what} is cosigned by ${names.join(", ") || "nobody"}; the policy needs ${this.describeQuorum()}. ${likelyCause}`,
    );
    return names;
  }

  describeQuorum(): string {
    const group = this.groups.get(this.quorum);
    return group ? `${group.required} of ${group.members.join(", ")}` : this.quorum;
  }

  /** The quorum as the API's parameter `cosigners`, such as "2(0d3f9a11,77aa03c2,c01b55d9)". Empty for none. */
  cosigners(): string {
    const encode = (name: string): string => {
      const group = this.groups.get(name);
      return group
        ? `${group.required}(${group.members.map(encode).join(",")})`
        : (this.witnesses.get(name)?.id ?? "");
    };
    return encode(this.quorum);
  }

  /** The text of a policy file, without URLs and former keys. */
  toString(): string {
    return [
      ...this.logs.map((key) => `log ${key.text}`),
      ...Array.from(this.witnesses, ([name, key]) => `witness ${name} ${key.text}`),
      ...Array.from(
        this.groups,
        ([name, group]) => `group ${name} ${group.required} ${group.members.join(" ")}`,
      ),
      `quorum ${this.quorum}\n`,
    ].join("\n");
  }
}

/** Parses a policy line by line. Names must be defined on an earlier line. */
class Reader {
  readonly logs: VerifierKey[] = [];
  readonly witnesses = new Map<string, VerifierKey>();
  readonly groups = new Map<string, Group>();
  readonly outsiders = new Set<string>();
  readonly former: FormerKeys[] = [];
  quorum: string | undefined;
  #entries = 0;

  async read(line: string): Promise<void> {
    demand(!/[\0-\x08\v-\x1f\x7f]/.test(line), "the line has a control character");
    const [kind, name, value, ...rest] = line.match(/[^ \t]+/g) ?? [];
    if (kind === FORMER) return this.#readFormer(name ?? "", value ?? "", rest);
    if (!kind || kind.startsWith("#")) return;
    demand(++this.#entries <= POLICY_ENTRIES_MAX, `a policy has at most ${POLICY_ENTRIES_MAX} entries`);
    if (kind === "log" && name && rest.length === 0) {
      this.logs.push(await parseNoteKey(name));
    } else if (kind === "witness" && name && value && rest.length <= 1) {
      this.witnesses.set(this.#unused(name), await parseNoteKey(value));
      if (rest.length) this.outsiders.add(name);
    } else if (kind === "group" && name && value) {
      demand(/^(all|any|[1-9]\d{0,3})$/.test(value), "a threshold is all, any or a number");
      const required = { all: rest.length, any: 1 }[value] ?? Number(value);
      this.groups.set(this.#unused(name), { required, members: rest.map((each) => this.#defined(each)) });
    } else {
      demand(kind === "quorum" && name && !value, "this is not a log, witness, group or quorum line");
      demand(!this.quorum, "there are two quorum lines");
      this.quorum = name === NO_QUORUM ? name : this.#defined(name);
    }
  }

  async #readFormer(replacedAt: string, logKey: string, keys: string[]): Promise<void> {
    const time = new Date(replacedAt).toJSON()?.replace(".000Z", "Z");
    demand(time === replacedAt && time.length === 20, "a time has the form 2026-01-31T12:00:00Z");
    const [log, replicas] = [await parseNoteKey(logKey), await Promise.all(keys.map(parseNoteKey))];
    demand(
      log.type === ED25519 && new Set(replicas.map((key) => key.name)).size === replicas.length,
      "former keys are the log's key, then one key for each replica",
    );
    this.former.push({ replacedAt, log, replicas });
  }

  #unused(name: string): string {
    demand(
      name !== NO_QUORUM && !this.witnesses.has(name) && !this.groups.has(name),
      `the name ${name} is taken`,
    );
    return name;
  }

  #defined(name: string): string {
    demand(this.witnesses.has(name) || this.groups.has(name), `${name} is not defined above`);
    return name;
  }
}

function demand(holds: unknown, message: string): asserts holds {
  ensure(holds, "invalid-policy", message);
}

function checkKeys(keys: readonly VerifierKey[], type: number, what: string): void {
  demand(
    keys.every((key) => key.type === type),
    `the key of a ${what} must be of type 0${type}`,
  );
  // One key under two names would count twice.
  demand(
    new Set(keys.map((key) => toHex(key.publicKey))).size === keys.length,
    `two ${what} lines share one public key`,
  );
}

/** Reports a refusal as a mistake in the reader's own policy. */
export async function asPolicy<T>(where: string, parsing: Promise<T>): Promise<T> {
  try {
    return await parsing;
  } catch (cause) {
    throw isRefusal(cause)
      ? new VerificationError("invalid-policy", `${cause.message} (${where})`, { cause })
      : cause;
  }
}

/** Catches the text of a policy, or a promise of one, from callers without types. */
export function checkPolicy(policy: TrustPolicy): void {
  demand(policy instanceof TrustPolicy, "expected a TrustPolicy: pass `await TrustPolicy.parse(text)`");
}
