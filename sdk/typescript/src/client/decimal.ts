import { decimalText } from "../format/values.js";
import { invalid } from "./errors.js";

const DIGITS_MAX = 20_000;
const FORM = /^([+-]?)(?=\.?\d)(\d*)(?:\.(\d*))?(?:[eE]([+-]?\d+))?$/;

/** A number must be a safe integer, because a fraction may be rounded already. */
export type DecimalLike = Decimal | string | bigint | number;

/** An exact decimal that keeps its scale: "9.50" stays "9.50". No operation rounds. */
export class Decimal {
  // Not #private, so that logs show it and deep comparisons in tests see it. Its name reveals a clone.
  private readonly steleDecimal: string;

  constructor(value: DecimalLike) {
    if (typeof value === "number" && !Number.isSafeInteger(value)) {
      throw invalid(`the number ${value} may be rounded already: give a decimal as a string`);
    }
    const text = String(value);
    if (!isDecimal(text)) {
      throw invalid(`${JSON.stringify(text.slice(0, 80))} is not a decimal of at most ${DIGITS_MAX} digits`);
    }
    const [, sign, whole, fraction = "", exponent = 0] = FORM.exec(text) ?? [];
    this.steleDecimal = decimalText(BigInt(`${sign}${whole}${fraction}`), fraction.length - Number(exponent));
  }

  plus(other: DecimalLike): Decimal {
    const that = new Decimal(other);
    const scale = Math.max(this.scale, that.scale);
    return new Decimal(decimalText(this.units(scale) + that.units(scale), scale));
  }

  minus(other: DecimalLike): Decimal {
    return this.plus(new Decimal(other).negated());
  }

  times(other: DecimalLike): Decimal {
    const that = new Decimal(other);
    return new Decimal(decimalText(this.units() * that.units(), this.scale + that.scale));
  }

  negated(): Decimal {
    return this.times(-1);
  }

  /** -1, 0 or 1 if this is less than, equal to or greater than `other`. */
  compare(other: DecimalLike): number {
    return Math.sign(Number(this.minus(other).units()));
  }

  equals(other: DecimalLike): boolean {
    return this.compare(other) === 0;
  }

  toString(): string {
    return this.steleDecimal;
  }

  toJSON(): string {
    return this.steleDecimal;
  }

  /** Throws, because `a + b` and `a < b` would work on strings or on rounded numbers. */
  valueOf(): never {
    throw new TypeError("a Decimal has no operators: use plus, minus, times, compare or toString");
  }

  private get scale(): number {
    return this.steleDecimal.split(".")[1]?.length ?? 0;
  }

  private units(scale = this.scale): bigint {
    return BigInt(this.steleDecimal.replace(".", "") + "0".repeat(scale - this.scale));
  }
}

export function isDecimal(text: string): boolean {
  const parts = FORM.exec(text);
  return parts !== null && text.length + Math.abs(Number(parts[4] ?? 0)) <= DIGITS_MAX;
}
