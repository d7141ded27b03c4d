// The NestJS interceptor in contexts other than HTTP.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import pg from 'pg';
import { IdempotencyInterceptor } from 'pg-idempotency/nestjs';
import { lastValueFrom, of } from 'rxjs';
import { assertWarning, collectWarnings } from './support/warnings.js';

for (const mode of ['transaction', 'attempt']) {
  for (const [type, warning] of [['graphql', /does not protect GraphQL/], ['rpc'], ['ws']]) {
    test(`${mode} mode: ${type} passes through ${warning ? 'with one warning' : 'silently'}`, async (t) => {
      const emitted = collectWarnings(t);
      const logged = [];
      const log = (error) => logged.push(error.message);
      const options = { pool: new pg.Pool(), mode, scope: () => 'ada', required: true, log };
      // NestJS copies an instance like this if it injects anything with forwardRef.
      const interceptor = Object.assign(
        Object.create(IdempotencyInterceptor.prototype),
        new IdempotencyInterceptor(options),
      );
      for (const result of [1, 2]) {
        const results = interceptor.intercept({ getType: () => type }, { handle: () => of(result) });
        assert.equal(await lastValueFrom(results), result);
      }
      assertWarning(logged, warning);
      assert.deepEqual(emitted, []);
    });
  }
}
