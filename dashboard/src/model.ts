// What objects mean, in words: the state of a pod, its role and its age.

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

const FAILURE =
  /^(Init:)?(\w*(Err|BackOff|Failed|Invalid)\w*|OOMKilled|Evicted|Lost|NotReady|Unknown|Warning|Degraded)\b/;

/** The colour of a table's cell, for any kind. */
export function toneOf(column: string, text: string): Tone | undefined {
  if (/^(Ready|Available|Healthy|Accepted|Programmed|Synced)/.test(column)) {
    const [ready, wanted] = text.split("/").map(Number);
    return /^false/i.test(text) ? "bad" : ready < wanted ? "busy" : undefined;
  }
  if (!/^(Status|State|Phase|Type|Reason)$/.test(column)) return undefined;
  return FAILURE.test(text) ? "bad" : /^(Pending|Terminating)$/.test(text) ? "busy" : undefined;
}

export const age = (time: string): string => span((Date.now() - Date.parse(time)) / 1000);

export function span(seconds: number): string {
  const [length, unit] = (
    [
      [86400, "d"],
      [3600, "h"],
      [60, "m"],
    ] as const
  ).find(([length]) => seconds >= 2 * length) ?? [1, "s"];
  return `${Math.max(0, Math.floor(seconds / length))}${unit}`;
}

export function size(bytes: number): string {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${+(bytes / 1024 ** power).toFixed(1)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

export function nodeState(node: Item): [string, Tone] {
  if (!holds(node, "Ready")) return ["Not ready", "bad"];
  if (holds(node, "DiskPressure")) return ["Disk full", "bad"];
  return node.spec.unschedulable ? ["Cordoned", "busy"] : ["Ready", "good"];
}
