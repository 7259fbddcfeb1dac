// The backups of a set on a line of time. The chosen one can be restored or drilled.

import { useState } from "preact/hooks";
import { drill, restore } from "../actions";
import { type Item, STEAD } from "../api";
import { age, type Tone } from "../model";
import { linkTo } from "../route";
import { Actions } from "./Actions";
import { Badge } from "./Basics";

const SHOWN = 60;

const takenAt = (backup: Item): string => backup.status?.startTime ?? backup.metadata.creationTimestamp;

function stateOf(backup: Item): [string, Tone] {
  const phase = backup.status?.phase ?? "Pending";
  return [phase, phase === "Ready" ? "good" : ["Failed", "Unavailable"].includes(phase) ? "bad" : "busy"];
}

export function Timeline({ backups }: { backups: Item[] }) {
  const [uid, choose] = useState<string>();
  const all = backups
    .filter((one) => !one.spec.schedule)
    .sort((a, b) => Date.parse(takenAt(a)) - Date.parse(takenAt(b)))
    .slice(-SHOWN);
  const chosen = all.find((one) => one.metadata.uid === uid) ?? all.at(-1);
  if (!chosen) return null;
  const times = [...all.map((one) => Date.parse(takenAt(one))), Date.now()];
  const { phase, size, message, drill: last, drillError } = chosen.status ?? {};
  return (
    <>
      <h3>Backups</h3>
      <div class="timeline">
        <span class="quiet">{age(takenAt(all[0]))} ago</span>
        <ol>
          {all.map((one, index) => (
            <li key={one.metadata.uid} style={{ flexGrow: Math.max(1, times[index + 1] - times[index]) }}>
              <button
                class={stateOf(one)[1]}
                title={`${one.metadata.name}: ${stateOf(one)[0]}, ${age(takenAt(one))} ago`}
                aria-pressed={one === chosen}
                onClick={() => choose(one.metadata.uid)}
              />
            </li>
          ))}
        </ol>
        <span class="quiet">now</span>
      </div>
      <div class="bar">
        <a href={linkTo(STEAD, "setbackups", chosen.metadata)}>{chosen.metadata.name}</a>
        <Badge state={stateOf(chosen)} />
        <span class="quiet">
          {[
            `${age(takenAt(chosen))} ago`,
            size,
            chosen.spec.repository,
            last && `drill: ${drillError ?? last.phase}`,
            message,
          ]
            .filter(Boolean)
            .join(" · ")}
        </span>
        {phase === "Ready" && (
          <Actions actions={chosen.spec.statefulSet ? [restore(chosen), drill(chosen)] : [drill(chosen)]} />
        )}
      </div>
    </>
  );
}
