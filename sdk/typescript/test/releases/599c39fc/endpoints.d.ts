export declare class Endpoints {
    constructor(given: string);
    get current(): string;
    avoid(url: string): void;
}
