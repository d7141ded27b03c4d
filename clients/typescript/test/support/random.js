/** A seeded generator (xorshift). `SEED=n` selects another sequence. */
export function generator(seed = Number(process.env.SEED ?? 1)) {
  let state = Math.imul(seed, 2654435761) || 1;
  const below = (limit) => {
    state ^= state << 13;
    state ^= state >>> 17;
    state ^= state << 5;
    return (state >>> 0) % limit;
  };
  return {
    below,
    pick: (choices) => choices[below(choices.length)],
    list: (limit, make) => Array.from({ length: below(limit) }, make),
  };
}

export const IS_LONG = process.env.LONG === '1';

/** `LONG=1` generates more cases. */
export const cases = (count, long = 10 * count) => (IS_LONG ? long : count);

/** Code that the adapters share is tested with one on Node's objects and one on the Fetch API's, or all with `LONG=1`. */
export const testsSharedCode = (framework) => IS_LONG || framework === 'express' || framework === 'hono';
