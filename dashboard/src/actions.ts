// What a person can do. Each action says what will happen, and how kubectl does the same.

import { APPS, CORE, type Item, type Options, path, pathOf, Refusal, request, STEAD } from "./api";
import { option, ordinals, ownerOf } from "./model";

export interface Plan {
  effect: string;
  command: string;
  /** Sent as a dry run when the plan is shown, so that a refusal comes before the decision. */
  write: Options & { url: string };
  /** What follows the write. It reports its progress. */
  finish?: (report: (text: string) => void, signal: AbortSignal) => Promise<void>;
}

export interface Action {
  verb: string;
  subject: string;
  /** A better way to the same end, which needs the command line. The dialog shows it first. */
  advice?: { text: string; command: string };
  input?: { label: string; type: "number" | "text"; value: string };
  plan: (input: string) => Plan | Promise<Plan>;
}

const quoted = (word: string) => (/^[\w./=:-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`);
export const kubectl = ({ metadata }: Item, ...words: string[]) =>
  ["kubectl", ...(metadata.namespace ? ["-n", metadata.namespace] : []), ...words].map(quoted).join(" ");
const some = (names: string[]) =>
  names.slice(0, 8).join(", ") + (names.length > 8 ? ` and ${names.length - 8} more` : "");

function creation(kind: string, beside: Item, name: string, spec: object): Omit<Plan, "effect"> {
  const body = { apiVersion: "stead.local/v1", kind, metadata: { name }, spec };
  return {
    command: `echo ${quoted(JSON.stringify(body))} | ${kubectl(beside, "create", "-f", "-")}`,
    write: { method: "POST", url: path(STEAD, `${kind.toLowerCase()}s`, beside.metadata.namespace), body },
  };
}

function scaling(set: Item, replicas: number): string {
  const [now, then] = [ordinals(set), ordinals(set, replicas)].map((all) =>
    all.map((ordinal) => `${set.metadata.name}-${ordinal}`),
  );
  if (then.length >= now.length)
    return then.length > now.length ? `Creates ${some(then.slice(now.length))}.` : "Changes nothing.";
  const deletes = set.spec.persistentVolumeClaimRetentionPolicy?.whenScaled === "Delete";
  return `Stops ${some(now.slice(then.length).reverse())}. ${deletes ? "Their volumes and all data on them are deleted." : "Their volumes are kept."}`;
}

async function previousRevision(set: Item): Promise<Item> {
  const { items } = await request(path(APPS, "controllerrevisions", set.metadata.namespace));
  const previous = (items as Item[])
    .filter((one) => ownerOf(one)?.uid === set.metadata.uid)
    .sort((a, b) => b.revision - a.revision)[1];
  if (!previous) throw new Error("There is no earlier revision.");
  return previous;
}

export function ofSet(set: Item): Action[] {
  const [subject, url] = [set.metadata.name, pathOf(APPS, "statefulsets", set)];
  const [target, isPaused] = [`statefulset/${subject}`, option(set, "paused")?.toLowerCase() === "true"];
  const patch = (body: object) => ({ method: "PATCH", url, body });
  const { type, rollingUpdate } = set.spec.updateStrategy;
  const pace =
    type === "OnDelete"
      ? "Each pod follows when you delete it."
      : isPaused
        ? "The pods follow when you resume the rollout."
        : `The pods${rollingUpdate?.partition ? ` from ordinal ${rollingUpdate.partition} on` : ""} follow, ${rollingUpdate?.maxUnavailable ?? 1} at a time.`;
  const actions: Omit<Action, "subject">[] = [
    {
      verb: "Scale",
      input: { label: "Replicas", type: "number", value: `${set.spec.replicas}` },
      plan: (input) => {
        if (!/^\d+$/.test(input)) throw new Error("Enter a whole number.");
        return {
          effect: scaling(set, +input),
          command: kubectl(set, "scale", target, `--replicas=${+input}`),
          write: { ...patch({ spec: { replicas: +input } }), url: `${url}/scale` },
        };
      },
    },
    {
      verb: "Restart",
      plan: () => ({
        effect: `Makes a new revision with the same settings. ${pace} Volumes are kept.`,
        command: kubectl(set, "rollout", "restart", target),
        write: patch({
          spec: {
            template: { metadata: { annotations: { "kubectl.kubernetes.io/restartedAt": new Date().toISOString() } } },
          },
        }),
      }),
    },
    {
      verb: "Roll back",
      plan: async () => {
        const { revision, data } = await previousRevision(set);
        return {
          effect: `Returns to revision ${revision}, with ${some(data.spec.template.spec.containers.map((one: any) => one.image))}. ${pace} Data is not rolled back.`,
          command: kubectl(set, "rollout", "undo", target, `--to-revision=${revision}`),
          write: { ...patch(data), type: "application/strategic-merge-patch+json" },
        };
      },
    },
    {
      verb: isPaused ? "Resume" : "Pause",
      plan: () => ({
        effect: isPaused ? "Updates the pods that are outdated." : "Updates no further pod. All pods keep running.",
        command: kubectl(set, "rollout", isPaused ? "resume" : "pause", target),
        write: patch({ metadata: { annotations: { "stead.local/paused": isPaused ? null : "true" } } }),
      }),
    },
  ];
  if (set.spec.volumeClaimTemplates?.length) {
    actions.push({
      verb: "Back up",
      input: {
        label: "Name",
        type: "text",
        value: `${subject}-${new Date().toISOString().replace(/\D/g, "").slice(0, 14)}`,
      },
      plan: (name) => ({
        effect: "Runs the set's hooks and takes snapshots of all its volumes. The pods are paused for a moment.",
        ...creation("SetBackup", set, name, { statefulSet: subject }),
      }),
    });
  }
  return actions.map((action) => ({ ...action, subject }));
}

export function restore(backup: Item): Action {
  const subject = backup.metadata.name;
  const set = backup.spec.statefulSet;
  return {
    verb: "Restore",
    subject,
    advice: {
      text: "To look at this backup or rehearse on it, start a sandbox. It has the original's names and addresses, and nothing gets out of it.",
      command: `stead sandbox create ${set}-copy sts/${set} -n ${backup.metadata.namespace} --backup ${subject}`,
    },
    input: { label: "New StatefulSet", type: "text", value: `${set}-restored` },
    plan: (name) => ({
      effect: `Creates the StatefulSet ${name} with copies of the backup's volumes. Under a new name it is kept from this namespace's other pods and the original's roles, but not from other namespaces, outside addresses or host paths.`,
      ...creation("SetRestore", backup, name, { backup: subject }),
    }),
  };
}

export function drill(backup: Item): Action {
  const subject = backup.metadata.name;
  return {
    verb: "Drill",
    subject,
    plan: () => {
      const now = new Date().toISOString();
      return {
        effect: "Tries the backup by restoring it into a sandbox that is then removed.",
        command: kubectl(backup, "annotate", "--overwrite", "setbackup", subject, `stead.local/drill-request=${now}`),
        write: {
          method: "PATCH",
          url: pathOf(STEAD, "setbackups", backup),
          body: { metadata: { annotations: { "stead.local/drill-request": now } } },
        },
      };
    },
  };
}

export function deletePod(pod: Item): Action {
  const [{ name, uid }, owner] = [pod.metadata, ownerOf(pod)];
  const after = owner
    ? `${owner.kind} ${owner.name} then replaces it if it still needs it.`
    : "Nothing creates it again.";
  return {
    verb: "Delete",
    subject: name,
    plan: () => ({
      effect: `Stops the pod within ${pod.spec.terminationGracePeriodSeconds} seconds. ${after}`,
      command: kubectl(pod, "delete", "pod", name),
      write: { method: "DELETE", url: pathOf(CORE, "pods", pod), body: { preconditions: { uid } } },
    }),
  };
}

export function ofNode(node: Item): Action[] {
  const [subject, isCordoned] = [node.metadata.name, node.spec.unschedulable];
  const cordon = (unschedulable: boolean) => ({
    method: "PATCH",
    url: pathOf(CORE, "nodes", node),
    body: { spec: { unschedulable } },
  });
  const evictable = async (): Promise<Item[]> =>
    (await request(`${CORE}/pods?fieldSelector=spec.nodeName=${subject}`)).items.filter(
      (pod: Item) => ownerOf(pod)?.kind !== "DaemonSet",
    );
  return [
    {
      verb: isCordoned ? "Uncordon" : "Cordon",
      subject,
      plan: () => ({
        effect: isCordoned ? "Lets new pods run on the node." : "Keeps new pods off the node. Its pods keep running.",
        command: kubectl(node, isCordoned ? "uncordon" : "cordon", subject),
        write: cordon(!isCordoned),
      }),
    },
    {
      verb: "Drain",
      subject,
      plan: async () => {
        const pods = await evictable();
        const [all, bare] = [pods, pods.filter((pod) => !ownerOf(pod))].map((list) =>
          some(list.map((pod) => pod.metadata.name)),
        );
        return {
          effect: `Cordons the node and evicts ${all || "no pod"}, as disruption budgets allow. Their emptyDirs are deleted. Volumes that follow their pods are moved; pods with other volumes on this node wait until it is uncordoned.${bare && ` Nothing creates ${bare} again.`}`,
          command: kubectl(
            node,
            "drain",
            subject,
            "--ignore-daemonsets",
            "--delete-emptydir-data",
            ...(bare ? ["--force"] : []),
          ),
          write: cordon(true),
          finish: async (report, signal) => evict(await evictable(), report, signal),
        };
      },
    },
  ];
}

async function evict(pods: Item[], report: (text: string) => void, signal: AbortSignal): Promise<void> {
  for (let pod; (pod = pods.shift());) {
    const { name, uid } = pod.metadata;
    const body = {
      apiVersion: "policy/v1",
      kind: "Eviction",
      metadata: { name },
      deleteOptions: { preconditions: { uid } },
    };
    try {
      await request(`${pathOf(CORE, "pods", pod)}/eviction`, { method: "POST", body, signal });
    } catch (error) {
      if (!(error instanceof Refusal) || ![404, 409, 429].includes(error.code)) throw error;
      if (error.code !== 429) continue;
      pods.push(pod);
      report(`Waiting for ${name}: ${error.message}`);
      await new Promise((later) => setTimeout(later, 2000));
    }
  }
}
