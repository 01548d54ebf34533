/** Repeats releases through an outage, one at a time. Its timer keeps no process alive. */
import { sleep } from "./clock.js";
/** The pause after a failure, in milliseconds. */
const PAUSE = 1_000;
/** The first releases of an outage are the ones whose acquires may have arrived. */
const CAPACITY = 10_000;
/** The tasks of one client. */
export class Backlog {
    #tasks = [];
    /** Runs a task in its turn, until it is done. */
    add(task) {
        if (this.#tasks.length < CAPACITY && this.#tasks.push(task) === 1) {
            void this.#run(this.#tasks);
        }
    }
    /** Gives up all tasks. */
    clear() {
        this.#tasks = [];
    }
    async #run(tasks) {
        const [task] = tasks;
        if (task === undefined || tasks !== this.#tasks) {
            return;
        }
        if (!(await task())) {
            tasks.push(task);
            await sleep(PAUSE, undefined, false);
        }
        tasks.shift();
        void this.#run(tasks);
    }
}
