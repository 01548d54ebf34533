import type { ListOptions, ListResponse, RevokeOptions, RevokeResponse } from "./listing.js";
import { Lock } from "./lock.js";
import type { AcquireOptions, AcquireResponse, Acquired, ClientOptions, ExtendOptions, ExtendResponse, Extended, LockOptions, ReleaseOptions, ReleaseResponse, Released, StatusOptions, StatusResponse } from "./types.js";
export type Environment = Readonly<Record<string, unknown>>;
export declare class Everlock {
    constructor(options: ClientOptions);
    static fromEnv(options?: Partial<ClientOptions>, environment?: Environment): Everlock;
    acquire(options: AcquireOptions & {
        readonly softFail: true;
    }): Promise<AcquireResponse>;
    acquire(options: AcquireOptions & {
        readonly softFail?: false | undefined;
    }): Promise<Acquired>;
    acquire(options: AcquireOptions): Promise<AcquireResponse>;
    extend(options: ExtendOptions & {
        readonly softFail: true;
    }): Promise<ExtendResponse>;
    extend(options: ExtendOptions & {
        readonly softFail?: false | undefined;
    }): Promise<Extended>;
    extend(options: ExtendOptions): Promise<ExtendResponse>;
    release(options: ReleaseOptions & {
        readonly softFail: true;
    }): Promise<ReleaseResponse>;
    release(options: ReleaseOptions & {
        readonly softFail?: false | undefined;
    }): Promise<Released>;
    release(options: ReleaseOptions): Promise<ReleaseResponse>;
    status(options: StatusOptions): Promise<StatusResponse>;
    list(options?: ListOptions): Promise<ListResponse>;
    revoke(options: RevokeOptions): Promise<RevokeResponse>;
    lock(options: LockOptions): Promise<Lock>;
    withLock<T>(options: LockOptions, routine: (lock: Lock) => T | PromiseLike<T>): Promise<T>;
    settled(): Promise<void>;
}
export declare class Evermind extends Everlock {
}
