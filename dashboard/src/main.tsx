// Signs in, and shows the frame with the page that the address names.

import { render } from "preact";
import { useEffect, useErrorBoundary, useRef, useState } from "preact/hooks";
import type { Action } from "./actions";
import { CORE, path, Refusal, request, signIn } from "./api";
import { useLive } from "./live";
import { Apply } from "./pages/Apply";
import { Data } from "./pages/Data";
import { Kinds, OneObject } from "./pages/Kinds";
import { Overview } from "./pages/Overview";
import { Pod } from "./pages/Pod";
import { Search } from "./pages/Search";
import { Service } from "./pages/Service";
import { Ask, Confirmation } from "./parts/Actions";
import { Failure } from "./parts/Basics";
import { link, type Parameters, useRoute } from "./route";
import "./style.css";

const PAGES = new Map(
  Object.entries({
    apply: Apply,
    data: Data,
    kinds: Kinds,
    object: OneObject,
    pod: Pod,
    search: Search,
    service: Service,
  }),
);

function Page({ name, parameters }: { name: string; parameters: Parameters }) {
  const [error] = useErrorBoundary();
  const Content = PAGES.get(name);
  if (error) return <Failure error={`This page cannot be shown: ${error}`} />;
  return Content ? <Content {...parameters} /> : <Overview namespace={parameters.namespace} />;
}

function App({ user, home }: { user: string; home: string }) {
  const [page, parameters] = useRoute();
  const [namespace, setNamespace] = useState(home);
  const [action, setAction] = useState<Action>();
  const [look, setLook] = useState(localStorage.getItem("look") ?? "system");
  const namespaces = useLive(path(CORE, "namespaces"));
  const main = useRef<HTMLElement>(null);
  const subject = parameters.name ?? parameters.text;
  useEffect(() => localStorage.setItem("look", (document.documentElement.dataset.look = look)), [look]);
  useEffect(() => {
    document.title = subject ? `${subject} · Stead` : "Stead";
    main.current?.focus({ preventScroll: true });
  }, [page, subject]);
  const isOfServices = page === "service" || parameters.plural === "services";
  return (
    <Ask.Provider value={setAction}>
      <header class="bar">
        <strong class="brand">Stead</strong>
        <nav class="bar" aria-label="Main">
          <a href="#/" aria-current={!page}>
            Workloads
          </a>
          <a href={link("data")} aria-current={page === "data"}>
            Data
          </a>
          <a href={link("kinds", { plural: "services" })} aria-current={isOfServices}>
            Services
          </a>
          <a href={link("kinds")} aria-current={page === "kinds" && !isOfServices}>
            All kinds
          </a>
          <a href={link("apply")} aria-current={page === "apply"}>
            Apply
          </a>
        </nav>
        <form
          role="search"
          onSubmit={(event) => {
            event.preventDefault();
            location.hash = link("search", { text: event.currentTarget.text.value });
          }}
        >
          <input type="search" name="text" aria-label="Search names and labels" placeholder="Search" />
        </form>
        {namespaces.error ? (
          <input
            aria-label="Namespace"
            placeholder="All namespaces"
            defaultValue={namespace}
            onChange={(event) => setNamespace(event.currentTarget.value.trim())}
          />
        ) : (
          <select
            aria-label="Namespace"
            value={namespace}
            onChange={(event) => setNamespace(event.currentTarget.value)}
          >
            <option value="">All namespaces</option>
            {namespaces.items.map((one) => (
              <option>{one.metadata.name}</option>
            ))}
          </select>
        )}
        <select aria-label="Look" value={look} onChange={(event) => setLook(event.currentTarget.value)}>
          <option value="system">System look</option>
          <option value="light">Light</option>
          <option value="dark">Dark</option>
        </select>
        <span class="quiet">{user}</span>
      </header>
      <main ref={main} tabIndex={-1}>
        <Page
          key={`${page}/${parameters.namespace}/${subject}`}
          name={page}
          parameters={{ namespace, ...parameters }}
        />
      </main>
      {action && <Confirmation action={action} onClose={() => setAction(undefined)} />}
    </Ask.Provider>
  );
}

async function start() {
  const session = await signIn();
  if (!session) throw new Refusal("", 401);
  const review = (group: string, kind: string, spec?: object) =>
    request(`/apis/${group}/v1/${kind.toLowerCase()}s`, {
      method: "POST",
      body: { apiVersion: `${group}/v1`, kind, spec },
    });
  const [self, everywhere] = await Promise.all([
    review("authentication.k8s.io", "SelfSubjectReview"),
    review("authorization.k8s.io", "SelfSubjectAccessReview", {
      resourceAttributes: { verb: "list", resource: "pods" },
    }),
  ]);
  return <App user={self.status.userInfo.username} home={everywhere.status.allowed ? "" : session.namespace} />;
}

addEventListener("hashchange", () => location.hash.startsWith("#code=") && location.reload());

start()
  .catch((error) => (
    <main class="notice">
      <h1>Stead</h1>
      {error.code === 401 ? (
        <p>
          You are not signed in. Run <code>stead dashboard</code>, or press Enter where it runs, for a new link.
        </p>
      ) : (
        <Failure error={error.message} />
      )}
    </main>
  ))
  .then((page) => {
    document.getElementById("loading")?.remove();
    render(page, document.body);
  });
