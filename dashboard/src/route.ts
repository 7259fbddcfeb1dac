// The page and its parameters are the fragment of the address: `#/pod?namespace=default&name=web-0`.

import { useEffect, useState } from "preact/hooks";
import { CORE, type Item } from "./api";

export type Parameters = Record<string, string>;

export const link = (page: string, parameters: Parameters = {}): string =>
  `#/${page}?${new URLSearchParams(parameters)}`;

export function linkTo(
  api: string,
  plural: string,
  { namespace = "", name }: Pick<Item["metadata"], "name" | "namespace">,
): string {
  if (api === CORE && (plural === "pods" || plural === "services"))
    return link(plural.slice(0, -1), { namespace, name });
  return link("object", { api, plural, namespace, name });
}

export function useRoute(): [string, Parameters] {
  const [hash, setHash] = useState(location.hash);
  useEffect(() => {
    onhashchange = () => setHash(location.hash);
    setHash(location.hash);
  }, []);
  const [page, query] = hash.slice(2).split("?");
  const parameters = Object.fromEntries(new URLSearchParams(query));
  // Anybody can send a link, and this becomes the beginning of a path.
  if (!/^\/apis\/[a-z0-9][a-z0-9.-]*\/\w+$/.test(parameters.api ?? "")) parameters.api = CORE;
  return [page, parameters];
}
