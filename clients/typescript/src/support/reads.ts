/** Calls `onRead` whenever code reads an inherited property of the object. */
export function observeReads(target: object, name: string, onRead: () => void): void {
  const prototype = Object.getPrototypeOf(target) as object;
  if (Object.hasOwn(target, name)) return;
  Reflect.defineProperty(target, name, {
    configurable: true,
    get() {
      onRead();
      return Reflect.get(prototype, name, target) as unknown;
    },
    set(value: unknown) {
      Reflect.deleteProperty(target, name);
      Reflect.set(target, name, value);
    },
  });
}
