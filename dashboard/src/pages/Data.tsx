// "Is my data safe?" for each set and claim, beside the cluster's backups, moves and machines.

import { useState } from "preact/hooks";
import { APPS, CORE, type Item, path, STEAD } from "../api";
import { useLive, usePolled } from "../live";
import { age, size, span, type Tone } from "../model";
import { Actions } from "../parts/Actions";
import { Badge, Card, Failure } from "../parts/Basics";
import { Gauge } from "../parts/Gauge";
import { Machines } from "../parts/Machines";
import { Timeline } from "../parts/Timeline";
import { Transfers } from "../parts/Transfers";
import { linkTo, type Parameters } from "../route";
import { actionOf, type Subject, useSafety, type Verdict } from "../safety";

const AT_ONCE = 20;
const LINES_SHOWN = 8;
const CLAIMS = "persistentvolumeclaims";

const HAZARDS: Record<Verdict["hazard"], string> = {
  Restart: "A restart",
  Drain: "A drain",
  LostMachine: "A lost machine",
  LostSite: "A lost site",
  Delete: "A mistaken delete",
};

/** An unprotected volume is a fact and no alarm, so nothing here is red. */
const OUTCOMES: Record<Verdict["outcome"], [string, Tone]> = {
  Whole: ["Survives", "good"],
  FromCopy: ["Survives", "good"],
  Waits: ["Pod waits", "none"],
  Depends: ["May survive", "busy"],
  Lost: ["Not protected", "none"],
};

export function Data({ namespace }: Parameters) {
  const { safety, error } = useSafety(namespace);
  const backups = useLive(path(STEAD, "setbackups", namespace));
  const status = usePolled<any>("/-/status", 5, undefined, (answer) => answer);
  const [shown, setShown] = useState(AT_ONCE);
  const bySet = Map.groupBy(backups.items, titleOfSource);
  return (
    <>
      <h1>Data</h1>
      <Failure error={error ?? backups.error} />
      {safety && (
        <div class="columns">
          <div>
            {!safety.items.length && <p class="card">No claim has a volume here yet.</p>}
            {safety.items.length > 1 && <Summary all={safety.items} />}
            {safety.items.slice(0, shown).map((subject) => (
              <Answer key={titleOf(subject)} subject={subject} backups={bySet.get(titleOf(subject)) ?? []} />
            ))}
            {safety.items.length > shown && <button onClick={() => setShown(shown + AT_ONCE)}>Show more</button>}
            {[...bySet].map(
              ([title, own]) =>
                own.some((one) => !one.spec.schedule) &&
                !safety.items.some((subject) => titleOf(subject) === title) && (
                  <Card key={title} title={own[0].spec.statefulSet ? `${title} (gone or stopped)` : title}>
                    <Timeline backups={own} />
                  </Card>
                ),
            )}
          </div>
          <div>
            <Transfers namespace={namespace} percents={safety.syncs} />
            {status && <ClusterBackups all={status.backups.filter((one: any) => !one.namespace)} />}
            {safety.disks && <Machines safety={safety} status={status} />}
          </div>
        </div>
      )}
    </>
  );
}

function Summary({ all }: { all: Subject[] }) {
  return (
    <Card title="Sets and claims that survive">
      <ul class="verdicts summary">
        {Object.entries(HAZARDS).map(([hazard, words]) => {
          const tones = all.flatMap(({ verdicts }) =>
            verdicts.filter((one) => one.hazard === hazard).map((one) => OUTCOMES[one.outcome][1]),
          );
          const count = (tone: Tone): number => tones.filter((one) => one === tone).length;
          return (
            <li key={hazard}>
              <div>{words}</div>
              <strong>
                {count("good")} of {all.length}
              </strong>
              {count("busy") > 0 && <span class="quiet"> and {count("busy")} may</span>}
              <progress aria-label={words} value={count("good")} max={all.length} />
            </li>
          );
        })}
      </ul>
    </Card>
  );
}

const titleOf = ({ kind, namespace, name }: Subject): string => `${kind} ${namespace}/${name}`;

function titleOfSource({ metadata, spec }: Item): string {
  const [kind, name] = spec.application?.split("/") ?? ["StatefulSet", spec.statefulSet];
  return `${kind} ${metadata.namespace}/${name}`;
}

function proofOf({ proof }: Subject): [string, Tone] {
  if (!proof) return ["No restore proven", "none"];
  const took = typeof proof.restoreSeconds === "number" ? `, in ${span(proof.restoreSeconds)}` : "";
  if (proof.lacksCheck) return [`Restore started ${age(proof.time)} ago${took}; no check`, "none"];
  return [`Restore proven ${age(proof.time)} ago${took}`, "good"];
}

function Answer({ subject, backups }: { subject: Subject; backups: Item[] }) {
  const isSet = subject.kind === "StatefulSet";
  return (
    <section class="card" aria-label={titleOf(subject)}>
      <div class="bar">
        <h2>
          {subject.application ?? (
            <a href={isSet ? linkTo(APPS, "statefulsets", subject) : linkTo(CORE, CLAIMS, subject)}>{subject.name}</a>
          )}
        </h2>
        <span class="quiet">
          {isSet ? "StatefulSet" : subject.application ? "Application" : "Claim"} in {subject.namespace}
        </span>
        {(isSet || subject.application) && <Badge state={proofOf(subject)} />}
      </div>
      <ul class="verdicts">
        {subject.verdicts.map(({ hazard, outcome, asOf, why, command }) => (
          <li class={`ordinal edge-${OUTCOMES[outcome][1]}`}>
            <div>{HAZARDS[hazard]}</div>
            <strong class={OUTCOMES[outcome][1]}>
              {OUTCOMES[outcome][0]}
              {asOf && `, loses ${age(asOf)}`}
            </strong>
            <small class="quiet">{why}</small>
            {command && (
              <small>
                <code>{command}</code>
              </small>
            )}
          </li>
        ))}
      </ul>
      <Failure error={subject.drillFailure && `The last drill has failed: ${subject.drillFailure}`} />
      <Claims subject={subject} />
      <Timeline backups={backups} />
      <ul class="lines">
        {subject.steps.slice(0, LINES_SHOWN).map((step) => (
          <li class="bar step">
            {step.effect}
            {step.writes.length ? <Actions actions={[actionOf(step)]} /> : <code class="quiet">{step.command}</code>}
          </li>
        ))}
      </ul>
    </section>
  );
}

function Claims({ subject: { namespace, claims } }: { subject: Subject }) {
  const fullestFirst = claims.toSorted(
    (a, b) => (a.fill?.availableBytes ?? 2 ** 60) - (b.fill?.availableBytes ?? 2 ** 60),
  );
  const shown = new Set(fullestFirst.slice(0, LINES_SHOWN));
  return (
    <>
      {claims
        .filter((claim) => shown.has(claim))
        .map(({ name, nodes, fill }) => (
          <div class="bar" key={name}>
            <a href={linkTo(CORE, CLAIMS, { namespace, name })}>{name}</a>
            <span class="quiet">{nodes?.join(" and ")}</span>
            {fill && (
              <Gauge label={`Use of ${name}`} used={fill.usedBytes} total={fill.usedBytes + fill.availableBytes}>
                {size(fill.usedBytes)} used, {size(fill.availableBytes)} free
                {fill.fullAt && `, full in ${span((Date.parse(fill.fullAt) - Date.now()) / 1000)} at this rate`}
              </Gauge>
            )}
          </div>
        ))}
      {claims.length > shown.size && <p class="quiet">And {claims.length - shown.size} claims with more room.</p>}
    </>
  );
}

function ClusterBackups({ all }: { all: { name: string; lastSuccess?: string; trouble?: string }[] }) {
  return (
    <Card title="Backups of the cluster">
      {!all.length && <p class="quiet">None is known.</p>}
      <ul class="lines">
        {all.map(({ name, lastSuccess, trouble }) => (
          <li key={name}>
            {name} <span class="quiet">{lastSuccess ? `${age(lastSuccess)} ago` : "none yet"}</span>
            <Failure error={trouble} />
          </li>
        ))}
      </ul>
    </Card>
  );
}
