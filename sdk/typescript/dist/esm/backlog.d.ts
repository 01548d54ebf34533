/** Repeats releases through an outage, one at a time. Its timer keeps no process alive. */
/** Resolves with whether it is done. */
type Task = () => Promise<boolean>;
/** The tasks of one client. */
export declare class Backlog {
    #private;
    /** Runs a task in its turn, until it is done. */
    add(task: Task): void;
    /** Gives up all tasks. */
    clear(): void;
}
export {};
