// A list that draws only the items in view. All items have the same size.

import type { ComponentChildren } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";

/** Drawn beyond each edge, so that the Tab key always finds a next item. */
const SPARE = 4;

/** The items in view of a scrolling element whose items take `rem` each. */
export function useWindow(count: number, rem: number, isAcross = false) {
  const [offset, setOffset] = useState(0);
  const pixels = rem * parseFloat(getComputedStyle(document.documentElement).fontSize);
  const length =
    Math.ceil(Math.max(isAcross ? innerWidth : innerHeight, isAcross ? screen.width : screen.height) / pixels) +
    2 * SPARE;
  const first = Math.max(0, Math.min(Math.floor(offset / pixels) - SPARE, count - length));
  const onScroll = ({ currentTarget }: { currentTarget: HTMLElement }) =>
    setOffset(isAcross ? currentTarget.scrollLeft : currentTarget.scrollTop);
  return { first, end: Math.min(count, first + length), onScroll };
}

interface Props<T> {
  label: string;
  items: T[];
  rem: number;
  look: "ordinals" | "rows" | "log";
  /** Keeps the last item in view. */
  follows?: boolean;
  children: (item: T) => ComponentChildren;
}

export function Virtual<T>({ label, items, rem, look, follows, children }: Props<T>) {
  const isAcross = look === "ordinals";
  const { first, end, onScroll } = useWindow(items.length, rem, isAcross);
  const [size, before] = isAcross ? ["width", "paddingLeft"] : ["height", "paddingTop"];
  const box = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => {
    if (follows && box.current) box.current.scrollTop = box.current.scrollHeight;
  }, [items, follows]);
  return (
    <div ref={box} class={`virtual ${look}`} role="group" aria-label={label} tabIndex={0} onScroll={onScroll}>
      <ul style={{ [size]: `${items.length * rem}rem`, [before]: `${first * rem}rem` }}>
        {items.slice(first, end).map((item, index) => (
          <li
            key={first + index}
            style={{ [size]: `${rem}rem` }}
            aria-posinset={first + index + 1}
            aria-setsize={items.length}
          >
            {children(item)}
          </li>
        ))}
      </ul>
    </div>
  );
}
