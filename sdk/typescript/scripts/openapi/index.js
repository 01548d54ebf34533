// Turns an OpenAPI document into the source of its types.

import openapiTS, { astToString } from "openapi-typescript";

/** @param {URL} document */
export const typesOf = (document) => openapiTS(document, { defaultNonNullable: false, immutable: true }).then(astToString);
