// What objects mean, in words: the state of a pod, and what to do if it does not run.

import type { Item } from "./api";

export type Tone = "good" | "busy" | "bad" | "none";

export const condition = (item: Item, type: string): any =>
  item.status?.conditions?.find((one: any) => one.type === type);
export const holds = (item: Item, type: string): boolean => condition(item, type)?.status === "True";
export const option = (item: Item, name: string): string | undefined =>
  item.metadata.annotations?.[`stead.local/${name}`];
export const ownerOf = (item: Item) => item.metadata.ownerReferences?.find((owner) => owner.controller);
export const fullName = ({ metadata }: Item): string => `${metadata.namespace ?? ""}/${metadata.name}`;
export const containers = (pod: Item): any[] => [...pod.spec.containers, ...(pod.spec.initContainers ?? [])];
export const statuses = (pod: Item): any[] => [
  ...(pod.status?.initContainerStatuses ?? []),
  ...(pod.status?.containerStatuses ?? []),
];
export const restarts = (pod: Item): number => statuses(pod).reduce((sum, one) => sum + one.restartCount, 0);
export const revisionOf = (pod: Item): string => pod.metadata.labels?.["controller-revision-hash"] ?? "";
export const timeOf = (event: Item): string =>
  event.lastTimestamp ?? event.eventTime ?? event.metadata.creationTimestamp;
export const newestFirst = (items: Item[]): Item[] =>
  items.toSorted((a, b) => +b.metadata.resourceVersion - +a.metadata.resourceVersion);

/** The first of `newestFirst`, for long lists: numbers sort many times faster than objects. */
export function newest(items: Item[], count: number): Item[] {
  const oldestShown =
    Float64Array.from(items, (item) => +item.metadata.resourceVersion)
      .sort()
      .at(-count) ?? 0;
  return newestFirst(items.filter((item) => +item.metadata.resourceVersion >= oldestShown));
}

const collator = new Intl.Collator("en", { numeric: true });
export const byName = (items: Item[]): Item[] => items.toSorted((a, b) => collator.compare(fullName(a), fullName(b)));

export function roleOf(set: Item, pod: Item): string | undefined {
  const labels = pod.metadata.labels ?? {};
  const key = option(set, "leader-label")?.match(/[\w./-]+/)?.[0] ?? "role";
  return labels[key] === undefined || /role$/i.test(key) ? labels[key] : `${key}=${labels[key]}`;
}

/** More missing pods than these are not drawn. */
const ORDINALS_MAX = 100_000;

/** The ordinals that a set has with so many replicas. */
export function ordinals(set: Item, replicas: number = set.spec.replicas): number[] {
  const reserved = (option(set, "reserve-ordinals") ?? "")
    .split(",")
    .filter((part) => part.trim())
    .map((part) => part.split("-").map(Number));
  const all = [];
  for (let next = set.spec.ordinals?.start ?? 0; all.length < Math.min(replicas, ORDINALS_MAX); next++) {
    const gap = reserved.find(([first, last = first]) => first <= next && next <= last);
    if (gap) next = gap.at(-1);
    else all.push(next);
  }
  return all;
}

const blocked = (pod: Item) =>
  statuses(pod).find(
    ({ state }) => state?.waiting && !["ContainerCreating", "PodInitializing"].includes(state.waiting.reason),
  );

export function stateOf(pod?: Item): [string, Tone] {
  if (!pod) return ["Not created", "none"];
  if (pod.metadata.deletionTimestamp) return ["Stopping", "busy"];
  if (pod.status?.phase === "Succeeded") return ["Completed", "none"];
  if (pod.status?.phase === "Failed") return [pod.status.reason ?? "Failed", "bad"];
  if (blocked(pod)) return [blocked(pod).state.waiting.reason, "bad"];
  if (option(pod, "updating")) return ["Updating", "busy"];
  if (holds(pod, "Ready")) return ["Ready", "good"];
  if (condition(pod, "PodScheduled")?.status === "False") return ["Unschedulable", "bad"];
  return [pod.status?.phase === "Running" ? "Not ready" : "Starting", "busy"];
}

export interface Problem {
  what: string;
  next: string;
}

/** Why a pod is not ready. `warning` is its newest Event of that type. */
export function diagnose(pod: Item, warning?: Item): Problem | undefined {
  if ((holds(pod, "Ready") && !pod.metadata.deletionTimestamp) || pod.status?.phase === "Succeeded") return undefined;
  const problem = (what: string, next: string) => ({ what: `${pod.metadata.name} ${what}`, next });
  const [container, scheduled] = [blocked(pod), condition(pod, "PodScheduled")];
  const { reason = "", message = "" } = container?.state.waiting ?? {};
  if (pod.metadata.deletionTimestamp)
    return warning?.reason === "FailedKillPod"
      ? problem(`cannot stop: ${warning.message}`, "Check its node and the driver of its volumes.")
      : undefined;
  if (/Image|Registry/.test(reason))
    return problem(
      `cannot get its image: ${message}`,
      "Correct the name, roll back, or bring the image with stead image load.",
    );
  if (reason === "CrashLoopBackOff") {
    const last = container.lastState?.terminated;
    if (last?.reason === "OOMKilled")
      return problem(`runs out of memory in container ${container.name}.`, "Raise its memory limit.");
    return problem(`keeps crashing: container ${container.name} exited with code ${last?.exitCode}.`, "Read its log.");
  }
  if (container)
    return problem(
      `cannot start container ${container.name}: ${message}`,
      "Create what is missing, or correct the template.",
    );
  if (scheduled?.status === "False") {
    if (/volume|storage/i.test(scheduled.message))
      return problem(
        `waits for its volume: ${scheduled.message}`,
        "Check the Events of its claim, and that the volume's node is ready, uncordoned and has room.",
      );
    return problem(`fits on no node: ${scheduled.message}`, "Lower its requests, uncordon a node or add one.");
  }
  if (warning?.reason === "Unhealthy")
    return problem(`is not ready: ${warning.message}`, "Read its log, and check the probe.");
  if (/Mount|Attach/.test(warning?.reason ?? ""))
    return problem(`waits for a volume: ${warning?.message}`, "Create or repair what the message names.");
  if (warning && warning.reason !== "FailedScheduling")
    return problem(`is not ready: ${warning.message}`, "Look at its timeline.");
  return undefined;
}

export function age(time: string): string {
  const seconds = Math.max(0, (Date.now() - Date.parse(time)) / 1000);
  const [length, unit] = (
    [
      [86400, "d"],
      [3600, "h"],
      [60, "m"],
    ] as const
  ).find(([length]) => seconds >= 2 * length) ?? [1, "s"];
  return `${Math.floor(seconds / length)}${unit}`;
}

export function size(bytes: number): string {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${+(bytes / 1024 ** power).toFixed(1)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}
