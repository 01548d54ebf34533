/**
 * Checks that a server has granted the lock that was asked for.
 *
 * Servers ignore fields that they don't know. Evermind's own servers grant a plain lock on one key, whatever the
 * options.
 */

import { UnexpectedResponseError } from "./errors.js";
import { isGiven } from "./names.js";
import type { AcquireOptions, Acquired } from "./types.js";

const CONVERSIONS = ["upgradable", "upgrade", "downgrade"] as const;

/**
 * The `take` to send. No field of a response shows a conversion. But all servers that know conversions also know
 * `take`, and return it.
 */
export function takeOf(options: AcquireOptions): number | undefined {
  return options.take ?? (CONVERSIONS.some((name) => options[name] === true) ? 1 : undefined);
}

/** The first option that has had no effect on a grant. */
export function ignoredOption(options: AcquireOptions, { config }: Acquired): string | undefined {
  const ignored = {
    also: (options.also?.length ?? 0) > (config.also?.length ?? 0),
    permits: isGiven(options.permits) && config.permits !== options.permits,
    take: (options.take ?? 1) !== (config.take ?? 1),
    ...Object.fromEntries(CONVERSIONS.map((name) => [name, options[name] === true && !isGiven(config.take)])),
    period: Boolean(options.period) && !isGiven(config.period),
    shared: options.shared === true && !isGiven(config.permits),
    exclusive: options.exclusive === true && config.exclusive !== true,
  };
  return Object.entries(ignored).find(([, isIgnored]) => isIgnored)?.[0];
}

/** The error for such an option. */
export function unsupported(option: string, isReleased: boolean): UnexpectedResponseError {
  const cause = `the server has ignored the option ${option}, and granted another lock than was asked for`;
  const rest = isReleased ? "That lock is being released" : "That lock stays until it is released or its lease ends";
  const remedy = option === "period" ? "Upgrade the proxy, which does not know periods" : `Use an everlock proxy, or don't use ${option}`;
  return new UnexpectedResponseError("unsupported", `${cause}. ${rest}. ${remedy}`, { status: 200 });
}
