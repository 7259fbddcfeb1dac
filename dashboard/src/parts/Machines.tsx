// The machines with their processor, memory, disk and volumes, and the servers' quorum.

import { CORE, type Item, path } from "../api";
import { useLive, usePolled } from "../live";
import { byName, nodeState, size } from "../model";
import { linkTo } from "../route";
import type { Fill, Safety } from "../safety";
import { Badge, Card, Facts } from "./Basics";
import { Gauge } from "./Gauge";
import { amount } from "./Usage";

const SHOWN = 50;
const CLAIMS_SHOWN = 6;

/** `status` is the answer of `/-/status`. */
function quorum(status: any): string {
  const members: { state: string }[] = status.etcd?.members ?? [];
  const voters = members.filter((one) => one.state === "votes").length;
  const all = voters + members.filter((one) => one.state === "does not answer").length;
  if (!members.length)
    return status.servers ? `${status.servers.length} servers use an external etcd.` : "One server holds all objects.";
  const spare = voters - Math.floor(all / 2) - 1;
  return `${voters} of ${all} servers vote: ${spare < 0 ? "there is no quorum" : `the quorum can lose ${spare || "none"}`}.`;
}

export function Machines({ safety, status }: { safety: Safety; status?: unknown }) {
  const nodes = useLive(path(CORE, "nodes")).items;
  const metrics = usePolled<Item[]>("/apis/metrics.k8s.io/v1beta1/nodes", 5, [], ({ items }) => items);
  const claims = safety.items.flatMap((subject) =>
    subject.claims.map(({ name, nodes: homes }) => ({ name: `${subject.namespace}/${name}`, nodes: homes })),
  );
  return (
    <Card title="Machines">
      {status !== undefined && <p class="quiet">{quorum(status)}</p>}
      <ul class="lines">
        {byName(nodes)
          .slice(0, SHOWN)
          .map((node) => {
            const { name } = node.metadata;
            const usage = metrics.find((one) => one.metadata.name === name)?.usage;
            const disks: Record<string, Fill | undefined> = { Disk: safety.disks?.[name] };
            for (const [disk, fill] of Object.entries(safety.namedDisks?.[name] ?? {})) disks[`Disk ${disk}`] = fill;
            const own = claims.filter((claim) => claim.nodes?.includes(name)).map((claim) => claim.name);
            const gauge = (label: string, used: number, total: number, shown: (value: number) => string) => (
              <Gauge label={`${label} of ${name}`} used={used} total={total}>
                {shown(used)} of {shown(total)}
              </Gauge>
            );
            const capacity = node.status?.capacity ?? {};
            return (
              <li key={name}>
                <div class="bar">
                  <a href={linkTo(CORE, "nodes", node.metadata)}>{name}</a>
                  <Badge state={nodeState(node)} />
                </div>
                <Facts
                  facts={{
                    Cores:
                      usage &&
                      gauge("Cores", amount(usage.cpu), amount(capacity.cpu ?? "0"), (cores) => `${+cores.toFixed(2)}`),
                    Memory: usage && gauge("Memory", amount(usage.memory), amount(capacity.memory ?? "0"), size),
                    ...Object.fromEntries(
                      Object.entries(disks).map(([label, disk]) => [
                        label,
                        disk && gauge(label, disk.capacityBytes - disk.availableBytes, disk.capacityBytes, size),
                      ]),
                    ),
                    Volumes:
                      own.slice(0, CLAIMS_SHOWN).join(", ") +
                      (own.length > CLAIMS_SHOWN ? ` and ${own.length - CLAIMS_SHOWN} more` : ""),
                  }}
                />
              </li>
            );
          })}
      </ul>
      {nodes.length > SHOWN && <p class="quiet">And {nodes.length - SHOWN} more.</p>}
    </Card>
  );
}
