/** Input that violates a format of Stele. */
export class FormatError extends Error {
  override name = "FormatError";
}
