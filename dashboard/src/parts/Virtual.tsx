// A list that draws only the items in view. All items have the same size.

import type { ComponentChildren } from "preact";
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";

/** Drawn beyond each edge, so that the Tab key always finds a next item. */
const SPARE = 4;

/** The items in view of a scrolling element whose items take `rem` each. */
export function useWindow(count: number, rem: number, isAcross = false) {
  // The number of items before the view, so that scrolling within an item draws nothing.
  const [passed, setPassed] = useState(0);
  const pixels = rem * useMemo(() => parseFloat(getComputedStyle(document.documentElement).fontSize), []);
  const length =
    Math.ceil(Math.max(isAcross ? innerWidth : innerHeight, isAcross ? screen.width : screen.height) / pixels) +
    2 * SPARE;
  const first = Math.max(0, Math.min(passed - SPARE, count - length));
  const onScroll = ({ currentTarget }: { currentTarget: HTMLElement }) =>
    setPassed(Math.floor((isAcross ? currentTarget.scrollLeft : currentTarget.scrollTop) / pixels));
  return { first, end: Math.min(count, first + length), onScroll };
}

/** Draws an item again only when the list's owner has been drawn again, not when the list scrolls. */
function Content<T>({ item, draw }: { item: T; draw: (item: T) => ComponentChildren }) {
  return <>{useMemo(() => draw(item), [item, draw])}</>;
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
            <Content item={item} draw={children} />
          </li>
        ))}
      </ul>
    </div>
  );
}
