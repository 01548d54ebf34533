/**
 * Makes `instanceof` work across copies of this package. A program has several if it uses both `import` and
 * `require`, or if its framework makes several bundles, as Next.js does.
 */
/** Copies of different releases share this symbol, and the names that it holds. */
const BRAND = Symbol.for("@everlock/client.class");
/** Marks a class with a name. Its own `name` would not do, since minifiers change that. */
export function brand(kind, name) {
    Object.defineProperty(kind.prototype, BRAND, { value: name });
    Object.defineProperty(kind, Symbol.hasInstance, { value: hasInstance, configurable: true, writable: true });
}
/** A program's subclass inherits this function. It has no brand of its own, so it gets only the usual check. */
function hasInstance(value) {
    const name = brandOf(this.prototype);
    return Function.prototype[Symbol.hasInstance].call(this, value) || (name !== undefined && inherits(value, name));
}
function inherits(value, name) {
    const parent = typeof value === "object" && value !== null ? Object.getPrototypeOf(value) : null;
    return parent !== null && (brandOf(parent) === name || inherits(parent, name));
}
function brandOf(prototype) {
    return prototype && Object.getOwnPropertyDescriptor(prototype, BRAND)?.value;
}
