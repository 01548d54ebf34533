import { Everlock } from "../client.js";
import type { ClientOptions } from "../types.js";
export declare class FakeEverlock extends Everlock {
    constructor(options?: Partial<ClientOptions>);
    static fromEnv(options?: Partial<ClientOptions>): FakeEverlock;
    setBusy(key: string, isBusy?: boolean): void;
    setUnavailable(isUnavailable?: boolean): void;
    lose(key: string): boolean;
}
