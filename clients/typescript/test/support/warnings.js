// The package's process warnings.
import assert from 'node:assert/strict';
import { warned } from '../../dist/support/warnings.js';

/** Returns a list that receives the test's warnings, as in a new process. It omits those of unknown outcomes. */
export function collectWarnings(t) {
  const messages = [];
  warned.clear();
  t.mock.method(process, 'emitWarning', ({ name, message }) => {
    if (name === 'IdempotencyWarning' && !message.includes('has no outcome')) messages.push(message);
  });
  return messages;
}

/** Asserts that there is exactly one warning, which matches, or none if there is no pattern. */
export function assertWarning(messages, pattern) {
  assert.equal(messages.length, pattern ? 1 : 0, `warnings: ${JSON.stringify(messages)}`);
  if (pattern) assert.match(messages[0], pattern);
}
