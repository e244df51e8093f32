// Values of keys are bytes. This decides which of them can be edited as text without losing any.

const READER = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

export const bytesOf = entry => Uint8Array.from(atob(entry.Value ?? ''), letter => letter.charCodeAt(0));

/** Whether a key has this value. */
export const holds = (entry, bytes) => {
  const own = bytesOf(entry);
  return own.length === bytes.length && own.every((byte, at) => byte === bytes[at]);
};

/**
 * The text of a value as a text field has it, whose lines end in a line feed. `end` is what they end in in the value; undefined
 * if that differs from line to line.
 */
export function textOf(bytes) {
  const value = READER.decode(bytes);
  const text = value.replaceAll('\r\n', '\n');
  const end = text.length < value.length ? '\r\n' : '\n';
  return { text, end: text.replaceAll('\n', end) === value && !text.includes('\r') ? end : undefined };
}

/** Whether a text field gives back the same bytes. */
export function isText(bytes) {
  try {
    return !bytes.includes(0) && textOf(bytes).end !== undefined;
  } catch {
    return false;
  }
}

export const toBytes = (text, end) => new TextEncoder().encode(text.replaceAll('\n', end));

/** Whether a text is a JSON object or list. */
export function isJson(text) {
  try {
    return typeof JSON.parse(text) === 'object';
  } catch {
    return false;
  }
}
