// Finds objects of all kinds by name or label.

import { type Item, type Kind, kinds, path, request } from "../api";
import { useLoaded } from "../live";
import { Failure } from "../parts/Basics";
import { Virtual } from "../parts/Virtual";
import { linkTo, type Parameters } from "../route";

const METADATA = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io,application/json";

async function search(text: string, namespace: string) {
  const matches = ({ metadata: { name, labels = {} } }: Item) =>
    [name, ...Object.entries(labels).map((label) => label.join("="))].some((one) => one.toLowerCase().includes(text));
  const find = async (kind: Kind) => {
    const { items } = await request(path(kind.api, kind.plural, kind.isNamespaced ? namespace : ""), {
      accept: METADATA,
    });
    return ((items ?? []) as Item[]).filter(matches).map(({ metadata }) => ({ kind, metadata }));
  };
  const lists = await Promise.allSettled((await kinds()).filter((kind) => kind.plural !== "events").map(find));
  return {
    found: lists.flatMap((list) => (list.status === "fulfilled" ? list.value : [])),
    closed: lists.filter((list) => list.status === "rejected").length,
  };
}

export function Search({ text = "", namespace }: Parameters) {
  const { value, error } = useLoaded(() => search(text.trim().toLowerCase(), namespace), [text, namespace]);
  return (
    <>
      <h1>Search for “{text}”</h1>
      <Failure error={error} />
      <p role="status">
        {value ? `${value.found.length} found.` : "Searching…"}{" "}
        {!!value?.closed && `${value.closed} kinds could not be read.`}
      </p>
      <div class="card tall">
        <Virtual label="Results" items={value?.found ?? []} rem={2} look="rows">
          {({ kind, metadata }) => (
            <>
              <a href={linkTo(kind.api, kind.plural, metadata)}>
                {kind.kind} {metadata.name}
              </a>{" "}
              <span class="quiet">{metadata.namespace}</span>
            </>
          )}
        </Virtual>
      </div>
    </>
  );
}
