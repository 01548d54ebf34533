/**
 * Makes `instanceof` work across copies of this package. A program has several if it uses both `import` and
 * `require`, or if its framework makes several bundles, as Next.js does.
 */
interface Class {
    readonly prototype: object;
}
/** Marks a class with a name. Its own `name` would not do, since minifiers change that. */
export declare function brand(kind: Class, name: string): void;
export {};
