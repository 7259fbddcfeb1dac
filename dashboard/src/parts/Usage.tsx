// The processor and memory use of a workload's pods since the page was opened, as small plots.

import { type Item, path } from "../api";
import { usePolled } from "../live";
import { fullName, size } from "../model";

const SAMPLES = 60;
const UNITS: Record<string, number> = {
  n: 1e-9,
  u: 1e-6,
  m: 1e-3,
  k: 1e3,
  M: 1e6,
  Ki: 2 ** 10,
  Mi: 2 ** 20,
  Gi: 2 ** 30,
};

/** Cores and bytes by the pod's full name. */
export type Sample = Map<string, number[]>;

export const amount = (text: string): number => parseFloat(text) * (UNITS[text.replace(/[\d.]/g, "")] ?? 1);
const sum = (all: number[]): number => all.reduce((a, b) => a + b, 0);

export const useSamples = (namespace: string): Sample[] =>
  usePolled<Sample[]>(path("/apis/metrics.k8s.io/v1beta1", "pods", namespace), 5, [], ({ items }, before) => {
    const use = (pod: Item) =>
      ["cpu", "memory"].map((name) => sum(pod.containers.map((one: any) => amount(one.usage[name]))));
    return [...before.slice(1 - SAMPLES), new Map(items.map((pod: Item) => [fullName(pod), use(pod)]))];
  });

/** `least` is the smallest top of the scale, so that an idle pod's noise stays flat. */
function Plot({
  name,
  values,
  least,
  shown,
}: {
  name: string;
  values: number[];
  least: number;
  shown: (value: number) => string;
}) {
  const [top, all] = [Math.max(least, ...values) * 1.1, values.length > 1 ? values : [...values, ...values]];
  const points = all.map((value, index) => `${(80 * index) / (all.length - 1)},${19 - (19 * value) / top}`);
  return (
    <span class="plot quiet">
      <svg viewBox="0 0 80 20" role="img" aria-label={`${name}, at most ${shown(Math.max(...values))}`}>
        <polygon points={`0,20 ${points.join(" ")} 80,20`} />
        <polyline points={points.join(" ")} />
      </svg>
      {name} {shown(values.at(-1) ?? 0)}
    </span>
  );
}

export function Usage({ pods, samples }: { pods: Item[]; samples: Sample[] }) {
  const names = pods.map(fullName).filter((name) => samples.at(-1)?.has(name));
  const series = (index: number) => samples.map((sample) => sum(names.map((name) => sample.get(name)?.[index] ?? 0)));
  if (!names.length) return null;
  return (
    <div class="bar">
      <Plot name="CPU" values={series(0)} least={0.05} shown={(cores) => `${Math.round(cores * 1000)}m`} />
      <Plot name="Memory" values={series(1)} least={2 ** 20} shown={size} />
    </div>
  );
}
