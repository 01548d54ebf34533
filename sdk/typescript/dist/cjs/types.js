"use strict";
/** The options and results of the client's methods. */
Object.defineProperty(exports, "__esModule", { value: true });
