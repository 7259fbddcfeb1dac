// The moves of volumes, the syncs of replicas and the restores of sets, with their progress.

import { CORE, path, STEAD } from "../api";
import { useLive } from "../live";
import { age, newestFirst, option, size } from "../model";
import { linkTo } from "../route";
import type { Safety } from "../safety";
import { Badge, Card } from "./Basics";

const MOVES_SHOWN = 8;

const Sync = ({ name, percent }: { name: string; percent?: number }) =>
  percent === undefined ? null : (
    <span class="gauge">
      <progress aria-label={`Sync of ${name}`} value={percent} max={100} />
      {percent}%
    </span>
  );

export function Transfers({ namespace, percents }: { namespace: string; percents: Safety["syncs"] }) {
  const moves = useLive(path(STEAD, "volumemoves")).items.filter(
    (one) => !namespace || one.spec.namespace === namespace,
  );
  const claims = useLive(path(CORE, "persistentvolumeclaims", namespace)).items;
  const syncs = claims.filter((claim) => (option(claim, "replication") ?? "InSync") !== "InSync");
  const restores = useLive(path(STEAD, "setrestores", namespace)).items.filter((one) => one.status?.message);
  if (!moves.length && !syncs.length && !restores.length) return null;
  return (
    <Card title="Moves, syncs and restores">
      <ul class="lines">
        {restores.map(({ metadata, status }) => (
          <li key={metadata.uid}>
            <a href={linkTo(STEAD, "setrestores", metadata)}>
              Restore {metadata.namespace}/{metadata.name}
            </a>
            <div class="quiet">{status.message}</div>
          </li>
        ))}
        {syncs.map((claim) => (
          <li key={claim.metadata.uid}>
            <a href={linkTo(CORE, "persistentvolumeclaims", claim.metadata)}>{claim.metadata.name}</a>
            <div class="quiet">{option(claim, "replication-details")}</div>
            <Sync
              name={claim.metadata.name}
              percent={percents?.[`${claim.metadata.namespace}/${claim.metadata.name}`]}
            />
          </li>
        ))}
        {[...Map.groupBy(newestFirst(moves), ({ spec }) => `${spec.namespace}/${spec.claim}`).values()]
          .flatMap((own) => own.filter((one, index) => index === 0 || !one.status?.endTime))
          .slice(0, MOVES_SHOWN)
          .map(({ metadata, spec, status = {} }) => (
            <li key={metadata.uid}>
              <div class="bar">
                <a href={linkTo(STEAD, "volumemoves", metadata)}>
                  {spec.namespace}/{spec.claim}
                </a>
                {status.to && `${status.from} → ${status.to}`}
                <Badge
                  state={[
                    status.phase ?? "Pending",
                    status.phase === "Failed" ? "bad" : status.endTime ? "none" : "busy",
                  ]}
                />
                {status.endTime && <span class="quiet">{age(status.endTime)} ago</span>}
              </div>
              {!status.endTime && status.totalBytes > 0 && (
                <span class="gauge">
                  <progress aria-label={`Move of ${spec.claim}`} value={status.copiedBytes} max={status.totalBytes} />
                  {size(status.copiedBytes)} of {size(status.totalBytes)}
                </span>
              )}
              <div class="quiet">{status.message}</div>
            </li>
          ))}
      </ul>
    </Card>
  );
}
