// Binary data, in the forms in which it enters and leaves the package.
import { isAnyArrayBuffer } from "node:util/types";

/** Bytes within a native JSON result: a string if they are valid UTF-8. */
export type NativeBytes = string | number[];

/** Returns a view of a value's bytes, if it is binary. */
export function bytesOf(value: unknown): Buffer | undefined {
  if (ArrayBuffer.isView(value)) return Buffer.from(value.buffer, value.byteOffset, value.byteLength);
  return isAnyArrayBuffer(value) ? Buffer.from(value) : undefined;
}

/** Converts to a `Buffer` if `isRaw`, and otherwise to a string, in which invalid UTF-8 is replaced. */
export function fromNativeBytes(bytes: NativeBytes, isRaw: boolean): string | Buffer {
  if (typeof bytes === "string") return isRaw ? Buffer.from(bytes) : bytes;
  return isRaw ? Buffer.from(bytes) : Buffer.from(bytes).toString();
}
