export type Operation = "acquire" | "extend" | "release" | "status" | "list" | "revoke";
export interface Answer {
    readonly status: number;
    readonly headers: Pick<Headers, "get">;
    readonly text: string;
}
type Body = Readonly<Record<string, unknown>>;
export declare function read(operation: Operation, uuid: string | undefined, response: Answer, request: string): Body;
export {};
