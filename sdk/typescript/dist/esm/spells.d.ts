/**
 * Limits the time for which releases in the background keep a process alive.
 *
 * A timer can let a process end, but a request in progress can't. So these requests are sent in spells. All of them
 * end with their spell, and the next one begins after a pause, in which a process without other work ends.
 */
/** The spells of one client. */
export declare class Spells {
    #private;
    /** The length of a spell, in milliseconds. */
    readonly lengthMs: number;
    constructor(timeoutMs: number);
    /** Begins a spell now, or prolongs the present one. */
    begin(): void;
    /** Waits until a request may be sent, without keeping the process alive. Returns its timeout in milliseconds. */
    turn(signal: AbortSignal | undefined): Promise<number>;
}
