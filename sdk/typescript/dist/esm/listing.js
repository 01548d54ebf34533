/** The options and results of `list` and `revoke`. */
export {};
