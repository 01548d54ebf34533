"use strict";
/** The options and results of `list` and `revoke`. */
Object.defineProperty(exports, "__esModule", { value: true });
