// The ways in which a handler can end. An ending combines an action, which usually responds, with the function's result,
// and with a timing that places the handler's write and its awaits around them.
import { Readable } from 'node:stream';
import { setImmediate as nextTurn } from 'node:timers/promises';

const failure = (statusCode) => Object.assign(new Error(`failed with ${statusCode}`), { statusCode });
const ignore = () => {};

function raise(error) {
  throw error;
}

async function* chunks() {
  yield Buffer.from('a');
  await nextTurn();
  yield Buffer.from('b');
}

const stream = () => Readable.from(chunks());
const brokenStream = () =>
  new Readable({
    read() {
      this.destroy(new Error('unreadable'));
    },
  });

/** `context` has the framework's objects, `write()`, and for Node's responses `closed()`. */
const TIMINGS = {
  synchronously: (act, end) => (context) => (context.write(), act(context), end(context)),
  'after its write': (act, end) => async (context) => (await context.write(), act(context), end(context)),
  'during its write': (act, end) => async (context) => {
    const written = context.write();
    act(context);
    await written;
    return end(context);
  },
  'a turn before its end': (act, end) => async (context) => {
    await context.write();
    act(context);
    await nextTurn();
    return end(context);
  },
  'and waits for the close': (act, end) => async (context) => {
    await context.write();
    const closed = context.closed();
    act(context);
    await closed;
    return end(context);
  },
};

const THROWS = { throws: () => raise(new Error('thrown')), 'throws 404': () => raise(failure(404)) };

/**
 * Returns every ending. `endsAfterAction` follow each action, and `results` stand alone. An ending with `isAmbiguous`
 * has two outcomes, such as a response and then an error. One with `resolvesEarly` does not wait for its response.
 */
function combine({ actions = {}, ambiguousActions = {}, endsAfterAction = {}, results }) {
  const endings = [];
  for (const [action, act] of Object.entries({ ...actions, ...ambiguousActions })) {
    const isDouble = action in ambiguousActions;
    for (const [timing, build] of Object.entries(TIMINGS)) {
      for (const [result, end] of Object.entries({ returns: ignore, throws: THROWS.throws, ...endsAfterAction })) {
        const isAmbiguous = isDouble || !['returns', 'returns the reply'].includes(result);
        const resolvesEarly = result === 'returns' && timing !== 'synchronously';
        endings.push({ name: `${action} ${timing}, ${result}`, handler: build(act, end), isAmbiguous, resolvesEarly });
      }
    }
    const handler = (context) => void context.write().then(() => act(context));
    endings.push({ name: `${action} from a callback`, handler, isAmbiguous: isDouble });
  }
  for (const timing of ['synchronously', 'after its write']) {
    for (const [result, end] of Object.entries({ ...THROWS, ...results })) {
      endings.push({ name: `${result} ${timing}`, handler: TIMINGS[timing](ignore, end) });
    }
  }
  return endings;
}

const ON_EXPRESS = {
  actions: {
    'sends a value': ({ res }) => res.status(201).json({ id: 1 }),
    'sends nothing': ({ res }) => res.sendStatus(204),
    'sends a refusal': ({ res }) => res.status(400).json({ id: null }),
    'sends a value that fails to serialize': ({ res }) => res.json({ id: 1n }),
    redirects: ({ res }) => res.redirect(303, '/elsewhere'),
    pipes: ({ res }) => stream().pipe(res),
    'passes an error': ({ next }) => next(failure(404)),
  },
  ambiguousActions: {
    'sends twice': ({ res }) => res.json({ id: 1 }).json({ id: 2 }),
    'ends twice': ({ res }) => res.end('first').end(),
    'passes two errors': ({ next }) => (next(failure(403)), next(failure(400))),
    'passes an error and sends': ({ res, next }) => (next(failure(403)), res.status(201).json({ id: 2 })),
    'sends and passes an error': ({ res, next }) => (res.json({ id: 1 }), next(failure(500))),
  },
};

const ON_FASTIFY = {
  actions: {
    'sends a value': ({ reply }) => reply.code(201).send({ id: 1 }),
    'sends nothing': ({ reply }) => reply.code(204).send(),
    'sends a refusal': ({ reply }) => reply.code(400).send({ id: null }),
    'sends an error': ({ reply }) => reply.send(new Error('sent')),
    'sends an error with 404': ({ reply }) => reply.code(404).send(new Error('sent')),
    'sends an error that redirects': ({ reply }) => reply.header('location', '/elsewhere').send(failure(302)),
    'sends a value that fails its schema': ({ reply }) => reply.code(202).send({}),
    'sends a stream': ({ reply }) => reply.send(stream()),
    redirects: ({ reply }) => reply.redirect('/elsewhere', 303),
    hijacks: ({ reply }) => reply.hijack().raw.end('raw'),
    'calls the handler of 404': ({ reply }) => reply.callNotFound(),
  },
  ambiguousActions: {
    'sends a stream that fails': ({ reply }) => reply.send(brokenStream()),
    'sends twice': ({ reply }) => reply.send({ id: 1 }).send({ id: 2 }),
    'sends an error and a value': ({ reply }) => reply.code(403).send(new Error('sent')).code(201).send({ id: 2 }),
    'sends a value and an error': ({ reply }) => reply.send({ id: 1 }).send(new Error('late')),
  },
};

const RETURNED = {
  'returns a value': () => ({ id: 3 }),
  'returns a value that fails to serialize': () => ({ id: 1n }),
};

/** Both make an async handler wait for the end of its response. */
const AWAITS_REPLY = {
  'returns the reply': ({ reply }) => reply,
  'awaits the reply and returns a value': async ({ reply }) => (await reply, { id: 3 }),
};

const RESPONSES = {
  'returns a value': () => Response.json({ id: 1 }, { status: 201 }),
  'returns no body': () => new Response(null, { status: 204 }),
  'returns a refusal': () => Response.json({ id: null }, { status: 400 }),
  'returns a redirect': () => new Response(null, { status: 303, headers: { location: '/elsewhere' } }),
  'returns a stream': () => new Response(Readable.toWeb(stream())),
  'returns a stream that fails': () => new Response(Readable.toWeb(brokenStream())),
  'throws an object': () => raise({ message: 'plain' }),
};

export const ENDINGS = {
  express: combine(ON_EXPRESS),
  fastify: combine({
    ...ON_FASTIFY,
    endsAfterAction: { 'returns a value': RETURNED['returns a value'], ...AWAITS_REPLY },
    results: {
      ...RETURNED,
      'returns an error': () => failure(404),
      'returns a stream': stream,
      'returns a stream that fails': brokenStream,
      'returns a value that fails its schema': ({ reply }) => (reply.code(202), {}),
      'throws an error that redirects': () => raise(failure(302)),
      'throws an object': () => raise({ statusCode: 418, message: 'plain' }),
    },
  }),
  hono: combine({
    results: {
      ...RESPONSES,
      'returns nothing': ignore,
      'assigns its response': ({ c }) => void (c.res = c.json({ id: 1 }, 201)),
      'calls the handler of 404': ({ c }) => c.notFound(),
    },
  }),
  fetch: combine({ results: RESPONSES }),
  // NestJS has no `next`. With `passthrough`, its own response races with a pipe.
  'nestjs on express': combine({
    actions: Object.fromEntries(Object.entries(ON_EXPRESS.actions).filter(([name]) => !/^(passes|pipes)/.test(name))),
    ambiguousActions: { pipes: ON_EXPRESS.actions.pipes },
    results: RETURNED,
  }),
  'nestjs on fastify': combine({ ...ON_FASTIFY, endsAfterAction: AWAITS_REPLY, results: RETURNED }),
};
