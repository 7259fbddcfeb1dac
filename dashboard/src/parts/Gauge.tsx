// A bar that shows how much of something is used.

import type { ComponentChildren } from "preact";

interface Props {
  label: string;
  used: number;
  total: number;
  children: ComponentChildren;
}

export function Gauge({ label, used, total, children }: Props) {
  return (
    <span class="gauge">
      <progress aria-label={label} class={used >= 0.85 * total ? "high" : ""} value={used} max={total || 1} />
      <span>{children}</span>
    </span>
  );
}
