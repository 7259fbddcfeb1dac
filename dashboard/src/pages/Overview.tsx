// The first screen: workloads, with StatefulSets first, and beside them nodes, backups and Events.

import { useMemo, useState } from "preact/hooks";
import { ofNode, restore } from "../actions";
import { APPS, CORE, type Item, path, STEAD } from "../api";
import { useLive } from "../live";
import { age, byName, fullName, newest, newestFirst, nodeState, ownerOf } from "../model";
import { Actions } from "../parts/Actions";
import { Badge, Card, Events, Failure } from "../parts/Basics";
import { Findings, useFindings } from "../parts/Findings";
import { isOfOperator, OperatorRow } from "../parts/OperatorRow";
import { SetRow } from "../parts/SetRow";
import { useSamples } from "../parts/Usage";
import { Virtual } from "../parts/Virtual";
import { Workloads } from "../parts/Workloads";
import { link, linkTo } from "../route";

const SETS_AT_ONCE = 30;

export function Overview({ namespace }: { namespace: string }) {
  const sets = useLive(path(APPS, "statefulsets", namespace));
  const pods = useLive(path(CORE, "pods", namespace));
  const claims = useLive(path(CORE, "persistentvolumeclaims", namespace));
  const [findings, samples] = [useFindings({ namespace }), useSamples(namespace)];
  const [shown, setShown] = useState(SETS_AT_ONCE);
  const byOwner = useMemo(() => Map.groupBy(pods.items, (pod) => ownerOf(pod)?.uid), [pods]);
  const claimsByName = useMemo(() => new Map(claims.items.map((claim) => [fullName(claim), claim])), [claims]);
  const ofOperators = [...byOwner].filter(([, own]) => isOfOperator(own[0]));
  const withoutWorkload = [...(byOwner.get(undefined) ?? []), ...ofOperators.slice(0, shown).flatMap(([, own]) => own)];
  // The others are shown with their workloads.
  const others = findings.filter(({ kind, uids }) =>
    kind === "Pod"
      ? uids.length === 1 && !withoutWorkload.some((pod) => pod.metadata.uid === uids[0])
      : !/(Set|Job|Deployment|Controller)$/.test(kind),
  );
  return (
    <>
      <h1>Workloads</h1>
      <div class="columns">
        <div>
          <Failure error={sets.error ?? pods.error} />
          <Findings all={others} shown={10} />
          {pods.isLoaded &&
            byName(sets.items)
              .slice(0, shown)
              .map((set) => (
                <SetRow
                  key={set.metadata.uid}
                  set={set}
                  pods={byOwner.get(set.metadata.uid) ?? []}
                  claims={claimsByName}
                  findings={findings}
                  samples={samples}
                />
              ))}
          {ofOperators.slice(0, shown).map(([uid, own]) => (
            <OperatorRow key={uid} pods={own} findings={findings} samples={samples} />
          ))}
          {Math.max(sets.items.length, ofOperators.length) > shown && (
            <button onClick={() => setShown(shown + SETS_AT_ONCE)}>
              Show more of the {sets.items.length + ofOperators.length} sets
            </button>
          )}
          <Workloads
            namespace={namespace}
            pods={byOwner}
            findings={findings}
            samples={samples}
            hasSets={!sets.isLoaded || !pods.isLoaded || sets.items.length > 0}
          />
        </div>
        <div>
          {pods.isLoaded && <Nodes pods={pods.items} />}
          <Backups namespace={namespace} />
          <NewestEvents namespace={namespace} />
        </div>
      </div>
    </>
  );
}

function Nodes({ pods }: { pods: Item[] }) {
  const nodes = useLive(path(CORE, "nodes"));
  const byNode = useMemo(() => Map.groupBy(pods, (pod) => pod.spec.nodeName), [pods]);
  return (
    <Card title="Nodes">
      <Failure error={nodes.error} />
      <Virtual label="List of nodes" items={useMemo(() => byName(nodes.items), [nodes])} rem={4} look="rows">
        {(node) => {
          const own = byNode.get(node.metadata.name) ?? [];
          return (
            <>
              <div class="bar">
                <a href={linkTo(CORE, "nodes", node.metadata)}>{node.metadata.name}</a>
                <Badge state={nodeState(node)} />
                <Actions actions={ofNode(node)} />
              </div>
              <a class="quiet" href={link("kinds", { plural: "pods", fields: `spec.nodeName=${node.metadata.name}` })}>
                {own.length} {own.length === 1 ? "pod" : "pods"}
                {own.length > 0 && ": "}
                {own
                  .slice(0, 8)
                  .map((pod) => pod.metadata.name)
                  .join(", ")}
              </a>
            </>
          );
        }}
      </Virtual>
    </Card>
  );
}

function Backups({ namespace }: { namespace: string }) {
  const backups = useLive(path(STEAD, "setbackups", namespace)).items;
  const restores = useLive(path(STEAD, "setrestores", namespace)).items.filter((one) => one.status?.message);
  if (!backups.length && !restores.length) return null;
  return (
    <Card title="Backups">
      {restores.map((one) => (
        <p role="status">
          Restoring {one.metadata.name}: {one.status.message}
        </p>
      ))}
      <Virtual label="List of backups" items={newestFirst(backups)} rem={4} look="rows">
        {(backup) => {
          const { phase = "Pending", message, size } = backup.status ?? {};
          return (
            <>
              <div class="bar">
                <a href={linkTo(STEAD, "setbackups", backup.metadata)}>{backup.metadata.name}</a>
                <Badge state={[phase, phase === "Ready" ? "good" : phase === "Failed" ? "bad" : "none"]} />
                {phase === "Ready" && backup.spec.statefulSet && <Actions actions={[restore(backup)]} />}
              </div>
              <span class="quiet">
                {message ??
                  backup.spec.schedule ??
                  `${size ?? ""} of ${backup.spec.application ?? backup.spec.statefulSet}, ${age(backup.metadata.creationTimestamp)} ago`}
              </span>
            </>
          );
        }}
      </Virtual>
    </Card>
  );
}

function NewestEvents({ namespace }: { namespace: string }) {
  const events = useLive(path(CORE, "events", namespace));
  return (
    <Card title="Newest Events">
      <Failure error={events.error} />
      <Events events={useMemo(() => newest(events.items, 8), [events])} />
    </Card>
  );
}
