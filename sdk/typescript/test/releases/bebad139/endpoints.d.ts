export declare class Endpoints {
    constructor(given: string);
    get current(): string;
    get count(): number;
    avoid(url: string): void;
}
