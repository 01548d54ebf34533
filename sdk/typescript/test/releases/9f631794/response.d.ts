export type Operation = "acquire" | "extend" | "release" | "status" | "list" | "revoke";
type Body = Readonly<Record<string, unknown>>;
export declare function read(operation: Operation, uuid: string | undefined, response: Response, text: string, request: string): Body;
export {};
