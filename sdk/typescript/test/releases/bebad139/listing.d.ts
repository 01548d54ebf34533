import type { Abortable, Leftover } from "./types.js";
export interface ListOptions extends Abortable {
    readonly prefix?: string | undefined;
    readonly cursor?: string | null | undefined;
    readonly leftovers?: boolean | undefined;
}
export interface ListResponse {
    readonly locks: readonly ListedLock[];
    readonly cursor: string | null;
}
export interface ListedLock {
    readonly key: string;
    readonly kind: "exclusive" | "shared" | "permits" | "finished" | "placeholder" | "leftover" | (string & {});
    readonly waiters: number;
    readonly holders: readonly ListedHolder[];
    readonly leftovers?: readonly Leftover[];
}
export interface ListedHolder {
    readonly acquisition: string | null;
    readonly note: string | null;
    readonly heldFor: number | null;
    readonly remaining: number | null;
    readonly revoked: boolean;
}
export interface RevokeOptions extends Abortable {
    readonly key: string;
    readonly acquisition?: string | null | undefined;
}
export interface RevokeResponse {
    readonly revoked: true;
    readonly holders: readonly ListedHolder[];
}
