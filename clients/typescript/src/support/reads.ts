/** Calls `onRead` whenever code reads a property of the object, until it is assigned. */
export function observeReads(target: object, name: string, onRead: () => void): void {
  const own = Object.getOwnPropertyDescriptor(target, name);
  const holder = Object.create(Object.getPrototypeOf(target) as object, own ? { [name]: own } : {}) as object;
  Reflect.defineProperty(target, name, {
    configurable: true,
    get() {
      onRead();
      return Reflect.get(holder, name, target) as unknown;
    },
    set(value: unknown) {
      if (own) Reflect.defineProperty(target, name, own);
      else Reflect.deleteProperty(target, name);
      Reflect.set(target, name, value);
    },
  });
}
