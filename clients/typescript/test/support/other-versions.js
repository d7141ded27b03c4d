// "node --import" with this file replaces Drizzle with its release 1.0. With OLDEST=1, it instead replaces each peer
// dependency with the oldest version that the package supports.
import { registerHooks } from 'node:module';

// Hono 4.0 lacks hono/ws, which @hono/node-server imports.
const rename = (specifier) =>
  process.env.OLDEST
    ? specifier.replace(/^(express|fastify|hono(?!\/ws)|pg|drizzle-orm)(?=$|\/)/, '$1-oldest')
    : specifier.replace(/^drizzle-orm(?=$|\/)/, 'drizzle-orm-next');

registerHooks({ resolve: (specifier, context, next) => next(rename(specifier), context) });
