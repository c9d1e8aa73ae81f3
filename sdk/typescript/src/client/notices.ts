import type { Channel } from "./channel.js";

/** Warn about a call that may well be correct. An `onWarning` that throws must not fail such a call. */
export function notify(channel: Channel, notice: string): void {
  try {
    channel.binding.warn(notice);
  } catch (error) {
    console.warn(notice, error);
  }
}
