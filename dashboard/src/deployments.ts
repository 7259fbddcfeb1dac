// The actions of a Deployment.

import { type Action, kubectl } from "./actions";
import { APPS, type Item, path, pathOf, request } from "./api";
import { ownerOf } from "./model";

const revisionOf = (set: Item): number => +(set.metadata.annotations?.["deployment.kubernetes.io/revision"] ?? 0);

export function ofDeployment(deployment: Item): Action[] {
  const subject = deployment.metadata.name;
  const target = `deployment/${subject}`;
  const url = pathOf(APPS, "deployments", deployment);
  const { paused, replicas, strategy } = deployment.spec;
  const patch = (spec: object) => ({ method: "PATCH", url, body: { spec } });
  const pace = (): string => {
    if (paused) throw new Error("Resume the rollout first.");
    return strategy.type === "Recreate" ? "All pods stop before new ones start." : "The pods are replaced gradually.";
  };
  const actions: Omit<Action, "subject">[] = [
    {
      verb: "Scale",
      input: { label: "Replicas", type: "number", value: `${replicas}` },
      plan: (input) => {
        if (!/^\d+$/.test(input)) throw new Error("Enter a whole number.");
        return {
          effect: `Changes the number of pods from ${replicas} to ${+input}.`,
          command: kubectl(deployment, "scale", target, `--replicas=${+input}`),
          write: { ...patch({ replicas: +input }), url: `${url}/scale` },
        };
      },
    },
    {
      verb: "Restart",
      plan: () => ({
        effect: `Makes a new revision with the same settings. ${pace()}`,
        command: kubectl(deployment, "rollout", "restart", target),
        write: patch({
          template: { metadata: { annotations: { "kubectl.kubernetes.io/restartedAt": new Date().toISOString() } } },
        }),
      }),
    },
    {
      verb: "Roll back",
      plan: async () => {
        const all: Item[] = (await request(path(APPS, "replicasets", deployment.metadata.namespace))).items;
        const own = all.filter((one) => ownerOf(one)?.uid === deployment.metadata.uid);
        const previous = own.toSorted((a, b) => revisionOf(b) - revisionOf(a))[1];
        if (!previous) throw new Error("There is no earlier revision.");
        const value = structuredClone(previous.spec.template);
        delete value.metadata.labels["pod-template-hash"];
        const images = value.spec.containers.map((one: any) => one.image).join(", ");
        return {
          effect: `Returns to revision ${revisionOf(previous)}, with ${images}. ${pace()}`,
          command: kubectl(deployment, "rollout", "undo", target, `--to-revision=${revisionOf(previous)}`),
          write: {
            method: "PATCH",
            url,
            type: "application/json-patch+json",
            body: [{ op: "replace", path: "/spec/template", value }],
          },
        };
      },
    },
    {
      verb: paused ? "Resume" : "Pause",
      plan: () => ({
        effect: paused ? "Updates the pods that are outdated." : "Updates no further pod. All pods keep running.",
        command: kubectl(deployment, "rollout", paused ? "resume" : "pause", target),
        write: patch({ paused: !paused }),
      }),
    },
  ];
  return actions.map((action) => ({ ...action, subject }));
}
