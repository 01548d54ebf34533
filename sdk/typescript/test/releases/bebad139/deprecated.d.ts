export interface components {
    schemas: Schemas;
    responses: never;
    parameters: never;
    requestBodies: never;
    headers: never;
    pathItems: never;
}
export interface operations {
    acquire: Post<"AcquireRequest", LockErrors<"AcquireProblem"> & {
        200: Json<"Acquired" | "NotAcquired" | "AcquireProblem", Timing>;
        409: Json<"NotAcquired">;
        503: Json<"NotAcquired" | "AcquireProblem", RetryAfter>;
    }>;
    extend: Post<"ExtendRequest", LockErrors<"ExtendProblem"> & Record<404 | 409, Json<"NotExtended">> & {
        200: Json<"Extended" | "NotExtended", Timing>;
        503: Json<"NotExtended" | "ExtendProblem", RetryAfter>;
    }>;
    release: Post<"ReleaseRequest", LockErrors<"ReleaseProblem"> & Record<404 | 409, Json<"NotReleased">> & {
        200: Json<"Released" | "NotReleased">;
        503: Json<"NotReleased" | "ReleaseProblem", RetryAfter>;
    }>;
    createApiKey: Post<"CreateKeyRequest", KeyErrors & {
        200: Json<"ApiKeyAnswer">;
    }>;
    deleteApiKey: Post<"DeleteKeyRequest", KeyErrors & {
        204: {
            headers: ResponseHeaders;
            content?: never;
        };
        429: Json<"Problem", RetryAfter>;
    }>;
    usage: Get<Record<403 | 500, Json<"Problem">> & Record<429 | 503, Json<"Problem", RetryAfter>> & {
        200: Json<"UsageAnswer">;
        401: Json<"Problem", Authenticate>;
    }>;
    healthz: Get<{
        200: Json<"Health">;
    }>;
    readyz: Get<{
        200: Json<"Readiness">;
        503: Json<"Readiness", RetryAfter>;
    }>;
    openapi: Get<{
        200: {
            headers: ResponseHeaders;
            content: {
                "application/json": Record<string, never>;
            };
        };
    }>;
    docs: Get<{
        200: {
            headers: ResponseHeaders;
            content: {
                "text/html": string;
            };
        };
    }>;
}
export interface paths {
    "/lock/acquire": Path<{
        post: operations["acquire"];
    }>;
    "/lock/extend": Path<{
        post: operations["extend"];
    }>;
    "/lock/release": Path<{
        post: operations["release"];
    }>;
    "/api-key": Path<{
        post: operations["createApiKey"];
        delete: operations["deleteApiKey"];
    }>;
    "/usage": Path<{
        get: operations["usage"];
    }>;
    "/healthz": Path<{
        get: operations["healthz"];
    }>;
    "/readyz": Path<{
        get: operations["readyz"];
    }>;
    "/openapi.json": Path<{
        get: operations["openapi"];
    }>;
    "/docs": Path<{
        get: operations["docs"];
    }>;
}
interface Schemas {
    AcquireRequest: {
        key: string;
        lease?: number | null;
        retryAttempts?: number | null;
        retryDelay?: number | null;
        retryJitter?: number | null;
        uuid?: string | null;
        softFail?: boolean | null;
        fifo?: boolean | null;
    };
    AcquireConfig: {
        key: string;
        lease: number;
        retryAttempts: number;
        retryDelay: number;
        retryJitter: number;
        uuid: string;
        fifo: boolean;
    };
    Acquired: {
        acquired: true;
        config: Schemas["AcquireConfig"];
        fencingToken: number;
        lockAcquisitionAttempts: number;
        message: null;
        validity: number;
    };
    NotAcquired: {
        acquired: false;
        config: Schemas["AcquireConfig"];
        lockAcquisitionAttempts: number;
        message: string;
        position?: number;
        retryAfter?: number;
    };
    AcquireProblem: {
        acquired: false;
        message: string;
    };
    ExtendRequest: {
        key: string;
        uuid: string;
        extendBy: number;
        softFail?: boolean | null;
    };
    Extended: {
        extended: true;
        message: null;
        validity: number;
    };
    NotExtended: {
        extended: false;
        message: string;
        retryAfter?: number;
    };
    ExtendProblem: {
        extended: false;
        message: string;
    };
    ReleaseRequest: {
        key: string;
        uuid: string;
        softFail?: boolean | null;
    };
    Released: {
        released: true;
        message: null;
    };
    NotReleased: {
        released: false;
        message: string;
        retryAfter?: number;
    };
    ReleaseProblem: {
        released: false;
        message: string;
    };
    CreateKeyRequest: {
        licenceKey?: string | null;
        licenseKey?: string | null;
    };
    DeleteKeyRequest: {
        apiKey: string;
        licenceKey?: string | null;
        licenseKey?: string | null;
    };
    ApiKeyAnswer: {
        apiKey: string;
    };
    UsageAnswer: {
        identity: string;
        period: string | null;
        attempts: number | null;
        allowance: number | null;
        remaining: number | null;
    };
    Health: {
        status: string;
    };
    Readiness: {
        ready: boolean;
        status: string;
        quorum: number;
        nodes: Schemas["Node"][];
    };
    Node: {
        node: string;
        state: string;
        votesIn?: number;
        why?: string;
    };
    Problem: {
        message: string;
    };
}
type Name = keyof Schemas;
type Method = "get" | "put" | "post" | "delete" | "options" | "head" | "patch" | "trace";
type NoParameters = {
    query?: never;
    header?: never;
    path?: never;
    cookie?: never;
};
type Path<Methods> = {
    parameters: NoParameters;
} & Methods & {
    [M in Exclude<Method, keyof Methods>]?: never;
};
type Post<Body extends Name, Responses> = {
    parameters: NoParameters;
    requestBody: {
        content: {
            "application/json": Schemas[Body];
        };
    };
    responses: Responses;
};
type Get<Responses> = {
    parameters: NoParameters;
    requestBody?: never;
    responses: Responses & Record<400 | 431, Json<"Problem">>;
};
type ResponseHeaders = {
    "x-request-id"?: string;
    [name: string]: unknown;
};
type Timing = {
    "Server-Timing"?: string;
};
type RetryAfter = {
    "Retry-After"?: number;
};
type Authenticate = {
    "WWW-Authenticate"?: string;
};
type Json<Body extends Name, More = unknown> = {
    headers: ResponseHeaders & More;
    content: {
        "application/json": Schemas[Body];
    };
};
type RequestErrors<Body extends Name> = Record<400 | 403 | 408 | 413 | 415 | 431 | 500, Json<Body>>;
type LockErrors<Body extends Name> = RequestErrors<Body> & {
    401: Json<Body, Authenticate>;
    429: Json<Body, RetryAfter>;
};
type KeyErrors = RequestErrors<"Problem"> & {
    404: Json<"Problem">;
    503: Json<"Problem", RetryAfter>;
};
export {};
