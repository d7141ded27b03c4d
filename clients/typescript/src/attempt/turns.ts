// Limits how many tasks run at once. The others wait in the order of their arrival.
import { UnavailableError } from '../database/errors.js';

export class Turns {
  private running = 0;
  private readonly waiting = new Set<() => void>();

  constructor(
    private readonly limit: number,
    private readonly timeoutMs: number,
  ) {}

  /** Throws `UnavailableError`, without starting `task`, if its turn does not come in time. */
  async run<T>(task: () => Promise<T>): Promise<T> {
    if (this.running < this.limit) this.running++;
    else await this.wait();
    try {
      return await task();
    } finally {
      const [next] = this.waiting;
      if (next) next();
      else this.running--;
    }
  }

  private wait(): Promise<void> {
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => {
        this.waiting.delete(start);
        reject(new UnavailableError('too many requests are waiting for a database connection'));
      }, this.timeoutMs);
      const start = () => {
        this.waiting.delete(start);
        clearTimeout(timer);
        resolve();
      };
      this.waiting.add(start);
    });
  }
}
