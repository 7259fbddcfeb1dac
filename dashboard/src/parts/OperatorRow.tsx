// The pods that an operator has made for one resource, as a row like that of a StatefulSet.

import { CORE, type Item } from "../api";
import { byName, holds, ownerOf, restarts, stateOf } from "../model";
import { linkTo } from "../route";
import { Badge, Facts } from "./Basics";
import { type Finding, Findings, ObjectLink } from "./Findings";
import { type Sample, Usage } from "./Usage";
import { Virtual } from "./Virtual";

/** The group of a custom resource has a dot. */
export const isOfOperator = (pod: Item): boolean => ownerOf(pod)?.apiVersion.includes(".") ?? false;

const claimsOf = (pod: Item): string[] =>
  (pod.spec.volumes ?? []).flatMap((one: any) => one.persistentVolumeClaim?.claimName ?? []);

export function OperatorRow({ pods, findings, samples }: { pods: Item[]; findings: Finding[]; samples: Sample[] }) {
  const { kind, name } = ownerOf(pods[0])!;
  const namespace = pods[0].metadata.namespace ?? "";
  const members = pods.filter((pod) => pod.status?.phase !== "Succeeded");
  const ready = members.filter((pod) => holds(pod, "Ready")).length;
  const uids = new Set(pods.map((pod) => pod.metadata.uid));
  return (
    <section class="card" aria-label={`${kind} ${namespace}/${name}`}>
      <div class="bar">
        <h2>
          <ObjectLink kind={kind} namespace={namespace} name={name} />
        </h2>
        <span class="quiet">in {namespace}</span>
        <Badge state={[`${ready} of ${members.length} ready`, ready === members.length ? "good" : "busy"]} />
      </div>
      <Usage pods={pods} samples={samples} />
      <Virtual label={`Pods of ${name}`} items={byName(pods)} rem={12.5} look="ordinals">
        {(pod) => {
          const role = pod.metadata.labels?.role;
          return (
            <a class={`ordinal edge-${stateOf(pod)[1]}`} href={linkTo(CORE, "pods", pod.metadata)}>
              <div>
                <strong>{pod.metadata.name}</strong> {role && <span class="role">{role}</span>}
              </div>
              <Badge state={stateOf(pod)} />
              <Facts facts={{ Restarts: restarts(pod), Volume: claimsOf(pod).join(", "), Node: pod.spec.nodeName }} />
            </a>
          );
        }}
      </Virtual>
      <Findings all={findings.filter((one) => uids.has(one.uids[0]))} />
    </section>
  );
}
