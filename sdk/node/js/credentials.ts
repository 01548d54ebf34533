/**
 * Calls a client's `credentials`, and checks its result.
 *
 * Invariant: no problem has the message of an error, or a value that the function has returned. Either may be a secret.
 */

/** A password or token, alone or with its user. By default, the user is that of the URL. */
export type Credentials = string | { readonly username?: string | undefined; readonly password: string };

/** Returns the present credentials of the server with this address. */
export type CredentialsProvider = (server: string) => Credentials | PromiseLike<Credentials>;

/** What the addon gets for a question. */
export type Answer = { readonly username: string | undefined; readonly password: string } | { readonly problem: string };

/** It never rejects. */
export async function answerOf(provide: CredentialsProvider, server: string): Promise<Answer> {
  try {
    const result: unknown = await provide(server);
    const { username, password } = (typeof result === "string" ? { password: result } : Object(result)) as Record<string, unknown>;
    if (typeof password === "string" && (typeof username === "string" || username === undefined)) {
      return { username, password };
    }
    const type = result === null ? "null" : typeof result;
    return { problem: `it has returned a value of the type ${type}: return the password as a string, or { username, password }` };
  } catch (error) {
    return { problem: `it has thrown ${classOf(error)}, whose text may have a secret: log that in the function` };
  }
}

function classOf(error: unknown): string {
  const name: unknown = typeof error === "object" ? error?.constructor?.name : undefined;
  return typeof name === "string" ? name : `a value of the type ${typeof error}`;
}
