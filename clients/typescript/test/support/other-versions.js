// "node --import" with this file replaces Drizzle with its release 1.0. With OLDEST=1, it instead replaces each peer
// dependency with the oldest version that the package supports.
import Module, { register } from 'node:module';
import { isMainThread } from 'node:worker_threads';

const rename = (specifier) =>
  process.env.OLDEST
    ? specifier.replace(/^(express|fastify|pg|drizzle-orm)(?=$|\/)/, '$1-oldest')
    : specifier.replace(/^drizzle-orm(?=$|\/)/, 'drizzle-orm-next');

export const resolve = (specifier, context, next) => next(rename(specifier), context);

if (isMainThread) {
  register(import.meta.url);
  // In Node.js 20, the hooks do not apply to require().
  const resolveFilename = Module._resolveFilename;
  Module._resolveFilename = (specifier, ...rest) => resolveFilename(rename(specifier), ...rest);
}
