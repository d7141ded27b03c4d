// Points the message of a mistake in set-up or use to its entry in the manual. A test checks that each entry exists.

export type Entry =
  | 'a-function-is-not-found'
  | 'a-route-is-not-set-up'
  | 'two-adapters-conflict'
  | 'an-option-is-rejected'
  | 'the-request-body-was-already-read'
  | 'a-scope-is-rejected'
  | 'a-key-or-message-id-is-rejected'
  | 'a-handler-cannot-run-in-the-transaction'
  | 'a-4xx-response-follows-a-write'
  | 'a-write-bypasses-the-transaction'
  | 'a-lock-ends-before-the-commit'
  | 'concurrent-requests-can-stall'
  | 'a-response-is-not-stored'
  | 'an-attempt-cannot-start';

export const withEntry = (message: string, entry: Entry): string =>
  `${message}. See troubleshooting.md#${entry} in the manual (node_modules/pg-idempotency/dist/docs).`;
