/** Finds calls and locks by the names of `namesOf`, in a time that does not grow with the number of other names. */
/** Entries that each have one or more names. */
export declare class ByName<T> {
    #private;
    add(names: readonly string[], entry: T): void;
    delete(names: readonly string[], entry: T): void;
    /** Whether an entry has one of these names. */
    has(names: readonly string[]): boolean;
    /** The entries that have one of these names, each once. By default, these are all entries. */
    of(names?: readonly string[]): T[];
}
