/** What `Everlock` and `Lock` need from a source of locks: a proxy, the addon of `@everlock/node`, or the test double. */
/** The private option of a client that replaces its proxy. */
export const SERVICE = Symbol("service");
