/** The options and results of the client's methods. */
export {};
