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

/** `LONG=1` generates more cases. */
export const cases = (count, long = 10 * count) => (process.env.LONG === '1' ? long : count);
