import type { Service } from "../service.js";
import { type Table } from "./table.js";
export declare function serviceOf(table: Table): Service;
