// Requests to the Kubernetes API, through the `stead dashboard` that served the page.

/** Any object of the API. The page reads only a few fields of each kind, and expects each to be missing. */
export interface Item {
  metadata: {
    name: string;
    namespace?: string;
    uid: string;
    resourceVersion: string;
    creationTimestamp: string;
    deletionTimestamp?: string;
    labels?: Record<string, string>;
    annotations?: Record<string, string>;
    ownerReferences?: { apiVersion: string; kind: string; name: string; uid: string; controller?: boolean }[];
  };
  [field: string]: any;
}

export class Refusal extends Error {
  constructor(
    message: string,
    readonly code: number,
  ) {
    super(message);
  }
}

export interface Session {
  token: string;
  namespace: string;
}

export const CORE = "/api/v1";
export const APPS = "/apis/apps/v1";
export const STEAD = "/apis/stead.local/v1";
export const TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io";

// Storage is separate for each port. A cookie would also go to every other server on this machine.
let session: Session | null = JSON.parse(localStorage.getItem("session") ?? "null");

/** Trades the code in the address for a session. */
export async function signIn(): Promise<Session | null> {
  const code = /^#code=(\w+)$/.exec(location.hash)?.[1];
  if (code) {
    history.replaceState(null, "", "#/");
    const response = await fetchAgain("/session", { method: "POST", headers: { Authorization: `Bearer ${code}` } });
    if (response.ok) localStorage.setItem("session", JSON.stringify((session = await response.json())));
  }
  return session;
}

export function path(api: string, plural: string, namespace?: string, name?: string): string {
  const parts = [...(namespace ? ["namespaces", namespace] : []), plural, ...(name ? [name] : [])];
  return `${api}/${parts.map(encodeURIComponent).join("/")}`;
}

export const pathOf = (api: string, plural: string, item: Item): string =>
  path(api, plural, item.metadata.namespace, item.metadata.name);

export interface Options {
  method?: string;
  body?: unknown;
  type?: string;
  accept?: string;
  signal?: AbortSignal;
}

export async function request(url: string, { method, body, type, accept, signal }: Options = {}): Promise<any> {
  const headers = {
    Authorization: `Bearer ${session?.token}`,
    Accept: accept ?? "application/json",
    "Content-Type": type ?? (method === "PATCH" ? "application/merge-patch+json" : "application/json"),
    // `stead dashboard` forwards one request for each key, so a repeated write is not done twice.
    ...(method && { "Idempotency-Key": crypto.getRandomValues(new Uint32Array(4)).join("-") }),
  };
  const response = await fetchAgain(url, {
    method,
    headers,
    signal,
    body: typeof body === "string" ? body : JSON.stringify(body),
  });
  const answer = await (response.headers.get("Content-Type")?.includes("json") ? response.json() : response.text());
  if (!response.ok) throw new Refusal(answer.message ?? answer, response.status);
  return answer;
}

/** Repeats a request that got no response. Chromium drops some when a network interface changes, as for each pod. */
async function fetchAgain(url: string, init: RequestInit, triesLeft: number = 8): Promise<Response> {
  try {
    return await fetch(url, init);
  } catch (error) {
    if (init.signal?.aborted || triesLeft === 0) throw error;
    await new Promise((later) => setTimeout(later, 200));
    return fetchAgain(url, init, triesLeft - 1);
  }
}

/** A browser can set no headers on a WebSocket, so the session goes as a subprotocol. */
export function connect(url: string, ...protocols: string[]): WebSocket {
  const socket = new WebSocket(`ws://${location.host}${url}`, [`stead.session.${session?.token}`, ...protocols]);
  socket.binaryType = "arraybuffer";
  return socket;
}

export interface Kind {
  api: string;
  plural: string;
  kind: string;
  group: string;
  isNamespaced: boolean;
}

/** The kinds that can be listed and watched, each in its preferred version. */
export async function kinds(): Promise<Kind[]> {
  const accept = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
  const found = new Map<string, Kind>();
  for (const list of await Promise.all(["/api", "/apis"].map((root) => request(root, { accept })))) {
    for (const { metadata, versions } of list.items) {
      const group = metadata?.name ?? "";
      for (const { version, resources } of versions) {
        for (const { resource: plural, responseKind, scope, verbs } of resources ?? []) {
          if (!verbs?.includes("watch") || found.has(`${plural}.${group}`)) continue;
          found.set(`${plural}.${group}`, {
            api: group ? `/apis/${group}/${version}` : CORE,
            plural,
            group,
            kind: responseKind.kind,
            isNamespaced: scope === "Namespaced",
          });
        }
      }
    }
  }
  return [...found.values()].sort((a, b) => a.kind.localeCompare(b.kind));
}
