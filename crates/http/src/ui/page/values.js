// KV values are bytes. These functions decide whether a value can be edited as text without loss.

const READER = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

export const bytesOf = entry => Uint8Array.from(atob(entry.Value ?? ''), letter => letter.charCodeAt(0));

/** Whether an entry has this value. */
export const holds = (entry, bytes) => {
  const own = bytesOf(entry);
  return own.length === bytes.length && own.every((byte, at) => byte === bytes[at]);
};

/**
 * Decodes a value for a text field, which normalizes line endings to LF. `end` is the value's own line ending, or
 * undefined if the endings are mixed.
 */
export function textOf(bytes) {
  const value = READER.decode(bytes);
  const text = value.replaceAll('\r\n', '\n');
  const end = text.length < value.length ? '\r\n' : '\n';
  return { text, end: text.replaceAll('\n', end) === value && !text.includes('\r') ? end : undefined };
}

/** Whether the bytes survive a round trip through a text field. */
export function isText(bytes) {
  try {
    return !bytes.includes(0) && textOf(bytes).end !== undefined;
  } catch {
    return false;
  }
}

export const toBytes = (text, end) => new TextEncoder().encode(text.replaceAll('\n', end));

/** Whether a string is a JSON object or array. */
export function isJson(text) {
  try {
    return typeof JSON.parse(text) === 'object';
  } catch {
    return false;
  }
}
