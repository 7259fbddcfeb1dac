// What sets and claims survive, from the same rules of the server as `stead status`.

import { useMemo } from "preact/hooks";
import type { Action, Plan } from "./actions";
import { request } from "./api";
import { useLoaded, usePolled } from "./live";

export interface Verdict {
  hazard: "Restart" | "Drain" | "LostMachine" | "LostSite" | "Delete";
  outcome: "Lost" | "Depends" | "Waits" | "FromCopy" | "Whole";
  asOf?: string;
  why: string;
  command?: string;
}

export interface Fill {
  usedBytes: number;
  availableBytes: number;
  capacityBytes: number;
  fullAt?: string;
}

export interface Step {
  verb: string;
  subject: string;
  effect: string;
  command: string;
  writes: Plan["write"][];
}

export interface Subject {
  kind: string;
  namespace: string;
  name: string;
  /** Such as `cluster/db`, unless this is a StatefulSet or a single claim. */
  application?: string;
  verdicts: Verdict[];
  claims: { name: string; nodes?: string[]; fill?: Fill }[];
  proof?: { time: string; restoreSeconds?: number; lacksCheck?: boolean };
  drillFailure?: string;
  steps: Step[];
}

export interface Safety {
  items: Subject[];
  /** By node, for users who may list nodes. */
  disks?: Record<string, Fill>;
  namedDisks?: Record<string, Record<string, Fill>>;
  /** The percent that are done, by `NAMESPACE/CLAIM`. */
  syncs?: Record<string, number>;
}

export function useSafety(namespace: string): { safety?: Safety; error?: string } {
  const url = `/-/safety?${new URLSearchParams({ namespace, by: "application" })}`;
  // Polling hides failures, so the first answer tells of missing rights.
  const first = useLoaded<Safety>(() => request(url), [url]);
  const polled = usePolled<Record<string, Safety>>(url, 3, {}, (answer) => ({ [url]: answer }))[url];
  return useMemo(() => (polled ? { safety: polled } : { safety: first.value, error: first.error }), [first, polled]);
}

export function actionOf({ verb, subject, effect, command, writes: [write, ...others] }: Step): Action {
  const finish = async (): Promise<void> => {
    for (const other of others) await request(other.url, other);
  };
  return { verb, subject, plan: () => ({ effect, command, write, finish }) };
}
