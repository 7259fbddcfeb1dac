// What does not work and what to do, from the same rules of the server as `stead status` and `stead why`.

import { type Kind, kinds } from "../api";
import { useLoaded, usePolled } from "../live";
import { linkTo } from "../route";

export interface Finding {
  kind: string;
  namespace: string;
  name: string;
  /** Its own, and those of its controllers upwards. */
  uids: string[];
  what: string;
  next: string;
}

/** Those of a namespace or, with `kind` and `name`, of one object and what it needs. */
export const useFindings = (query: Record<string, string>): Finding[] =>
  usePolled<Finding[]>(`/-/findings?${new URLSearchParams(query)}`, 2, [], ({ items }, before) =>
    JSON.stringify(items) === JSON.stringify(before) ? before : items,
  );

let discovered: Promise<Kind[]> | undefined;

function ObjectLink({ kind, namespace, name }: Pick<Finding, "kind" | "namespace" | "name">) {
  const found = useLoaded(() => (discovered ??= kinds()), []).value?.find((one) => one.kind === kind);
  return (
    <a href={found && linkTo(found.api, found.plural, { namespace, name })}>
      {kind} {name}
    </a>
  );
}

export const Findings = ({ all, shown = 3 }: { all: Finding[]; shown?: number }) => (
  <div role="status">
    {all.slice(0, shown).map(({ kind, namespace, name, what, next }) => (
      <p class="problem">
        <ObjectLink kind={kind} namespace={namespace} name={name} /> {what}.{" "}
        <strong>{next[0].toUpperCase() + next.slice(1).replaceAll("`", "")}</strong>
      </p>
    ))}
    {all.length > shown && <p class="quiet">And {all.length - shown} more problems.</p>}
  </div>
);

export const Why = ({ kind, namespace, name }: { kind: string; namespace: string; name: string }) => (
  <Findings all={useFindings({ kind, namespace, name })} />
);
