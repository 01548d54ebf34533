"use strict";
/**
 * Deprecated names, for programs that were written against an earlier release.
 *
 * These types describe a part of the HTTP API in the layout of openapi-typescript. They never change.
 */
Object.defineProperty(exports, "__esModule", { value: true });
