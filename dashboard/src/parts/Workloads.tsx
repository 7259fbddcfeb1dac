// The workloads besides StatefulSets, each with its state, its use and its problems.

import { APPS, CORE, type Item, path } from "../api";
import { ofDeployment } from "../deployments";
import { useLive } from "../live";
import { byName, holds, ownerOf, stateOf, type Tone } from "../model";
import { link, linkTo } from "../route";
import { Actions } from "./Actions";
import { Badge } from "./Basics";
import { type Finding, Findings } from "./Findings";
import { type Sample, Usage } from "./Usage";

const SHOWN = 30;
const PODS_SHOWN = 8;
const BATCH = "/apis/batch/v1";

function stateOfWorkload(kind: string, item: Item): [string, Tone] {
  const { spec, status = {} } = item;
  if (kind === "Pod") return stateOf(item);
  if (spec.suspend) return ["Suspended", "none"];
  if (kind === "CronJob") return [spec.schedule, "none"];
  if (kind === "Job")
    return holds(item, "Failed")
      ? ["Failed", "bad"]
      : holds(item, "Complete")
        ? ["Complete", "good"]
        : ["Running", "busy"];
  const [ready, wanted] = [
    status.readyReplicas ?? status.numberReady ?? 0,
    spec.replicas ?? status.desiredNumberScheduled ?? 0,
  ];
  return [`${ready} of ${wanted} ready`, ready >= wanted ? "good" : "busy"];
}

interface Props {
  namespace: string;
  /** By the uid of their controller. */
  pods: Map<string | undefined, Item[]>;
  findings: Finding[];
  samples: Sample[];
  hasSets: boolean;
}

export function Workloads({ namespace, pods, findings, samples, hasSets }: Props) {
  const useKind = (api: string, kind: string) => ({
    api,
    kind,
    ...useLive(path(api, `${kind.toLowerCase()}s`, namespace)),
  });
  const kinds = [
    useKind(APPS, "Deployment"),
    useKind(APPS, "DaemonSet"),
    useKind(BATCH, "CronJob"),
    useKind(BATCH, "Job"),
    useKind(APPS, "ReplicaSet"),
    useKind(CORE, "ReplicationController"),
  ];
  const all = kinds.flatMap(({ items }) => items);
  const [uids, owned] = [
    new Set<string | undefined>(all.map((one) => one.metadata.uid)),
    Map.groupBy(all, (one) => ownerOf(one)?.uid),
  ];
  const podsOf = (item: Item) =>
    [item, ...(owned.get(item.metadata.uid) ?? [])].flatMap((one) => pods.get(one.metadata.uid) ?? []);
  if (!all.length && !pods.size && !hasSets && kinds.every((one) => one.isLoaded && !one.error))
    return (
      <p class="card">
        There is no workload here yet. <a href={link("apply")}>Apply a manifest</a>, or run <code>stead try</code>.
      </p>
    );
  return (
    <>
      {[...kinds, { api: CORE, kind: "Pod", items: pods.get(undefined) ?? [] }].map(({ api, kind, items }) => {
        const [plural, own] = [`${kind.toLowerCase()}s`, byName(items.filter((one) => !uids.has(ownerOf(one)?.uid)))];
        return (
          <>
            {own.slice(0, SHOWN).map((item) => {
              const [{ name, namespace, uid }, members] = [item.metadata, podsOf(item)];
              return (
                <section key={uid} class="card" aria-label={`${kind} ${namespace}/${name}`}>
                  <div class="bar">
                    <h2>
                      <a href={linkTo(api, plural, item.metadata)}>{name}</a>
                    </h2>
                    <span class="quiet">
                      {kind} in {namespace}
                    </span>
                    <Badge state={stateOfWorkload(kind, item)} />
                    {kind === "Deployment" && <Actions actions={ofDeployment(item)} />}
                  </div>
                  <Usage pods={kind === "Pod" ? [item] : members} samples={samples} />
                  <div class="bar">
                    {members.slice(0, PODS_SHOWN).map((pod) => (
                      <a class={stateOf(pod)[1]} title={stateOf(pod)[0]} href={linkTo(CORE, "pods", pod.metadata)}>
                        {pod.metadata.name}
                      </a>
                    ))}
                    {members.length > PODS_SHOWN && <span class="quiet">and {members.length - PODS_SHOWN} more</span>}
                  </div>
                  <Findings all={findings.filter((one) => one.uids.includes(uid))} />
                </section>
              );
            })}
            {own.length > SHOWN && (
              <p>
                <a href={link("kinds", { api, plural })}>
                  All {own.length} {kind}s
                </a>
              </p>
            )}
          </>
        );
      })}
    </>
  );
}
