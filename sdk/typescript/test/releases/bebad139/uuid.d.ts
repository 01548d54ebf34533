export declare function uuidv7(millis?: number): string;
