/** Answers the operations of a client from the table of the test double. */
import type { Service } from "../service.js";
import { type Table } from "./table.js";
/** The operations on a table. */
export declare function serviceOf(table: Table, prefix: string): Service;
