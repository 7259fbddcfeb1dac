// What does not work and what to do, from the same rules of the server as `stead status` and `stead why`.

import { CORE, type Kind, kinds, path } from "../api";
import { useLoaded, usePolled } from "../live";
import { linkTo } from "../route";
import { Badge } from "./Basics";

const NOTES_SHOWN = 3;

export interface Finding {
  kind: string;
  namespace: string;
  name: string;
  /** Its own, and those of its controllers upwards. */
  uids: string[];
  what: string;
  next: string;
  log?: { container: string; previous: boolean };
}

interface Explanation {
  items: Finding[];
  notes?: Finding[];
  paths?: { service: string; steps: { name: string; outcome: string; detail: string }[] }[];
}

export const useFindings = (query: Record<string, string>): Finding[] =>
  usePolled<Finding[]>(`/-/findings?${new URLSearchParams(query)}`, 2, [], ({ items }, before) =>
    JSON.stringify(items) === JSON.stringify(before) ? before : items,
  );

let discovered: Promise<Kind[]> | undefined;

export function ObjectLink({ kind, namespace, name }: Pick<Finding, "kind" | "namespace" | "name">) {
  const found = useLoaded(() => (discovered ??= kinds()), []).value?.find((one) => one.kind === kind);
  return (
    <a href={found && linkTo(found.api, found.plural, { namespace, name })}>
      {kind} {name}
    </a>
  );
}

function LastLines({ finding: { namespace, name, log } }: { finding: Finding }) {
  const query = new URLSearchParams({
    container: log?.container ?? "",
    previous: `${log?.previous}`,
    tailLines: "10",
    limitBytes: "4096",
  });
  const lines = usePolled<string>(`${path(CORE, "pods", namespace)}/${name}/log?${query}`, 5, "", (text) => text);
  return lines ? <pre>{lines}</pre> : null;
}

export const Findings = ({ all, shown = 3, hasLogs }: { all: Finding[]; shown?: number; hasLogs?: boolean }) => (
  <div role="status">
    {all.slice(0, shown).map((finding) => (
      <div class="problem">
        <ObjectLink {...finding} /> {finding.what}.{" "}
        <strong>{finding.next[0].toUpperCase() + finding.next.slice(1).replaceAll("`", "")}</strong>
        {hasLogs && finding.log && <LastLines key={finding.uids[0]} finding={finding} />}
      </div>
    ))}
    {all.length > shown && <p class="quiet">And {all.length - shown} more problems.</p>}
  </div>
);

/** The answer of `stead why` for one object and what it needs, without its test connection. */
export function Why({ kind, namespace, name }: Pick<Finding, "kind" | "namespace" | "name">) {
  const url = `/-/findings?${new URLSearchParams({ kind, namespace, name })}`;
  const { items, notes = [], paths = [] } = usePolled<Explanation>(url, 2, { items: [] }, (answer) => answer);
  const broken = paths.filter(({ steps }) => steps.at(-1)?.outcome === "fails");
  return (
    <>
      <Findings all={items} hasLogs />
      {broken.map(({ service, steps }) => (
        <p class="bar">
          Path through {service}:
          {steps.map((step) => (
            <Badge state={[`${step.name}: ${step.outcome}`, step.outcome === "fails" ? "bad" : "none"]} />
          ))}
        </p>
      ))}
      {notes.slice(0, NOTES_SHOWN).map((note) => (
        <p class="quiet">
          Note: {note.kind} {note.name} {note.what}.
        </p>
      ))}
    </>
  );
}
