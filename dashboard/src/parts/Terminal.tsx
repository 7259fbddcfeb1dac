// A shell in a container. The terminal emulator is most of the page's code, so it runs only when it is needed.

import { useEffect, useRef, useState } from "preact/hooks";

export function Terminal({ url, container }: { url: string; container: string }) {
  const [box, button] = [useRef<HTMLDivElement>(null), useRef<HTMLButtonElement>(null)];
  const [shells, setShells] = useState(0);
  useEffect(() => {
    // A link alone must not start a process.
    if (!shells) return;
    const opened = import("../shell").then(
      ({ open }) => box.current && open(box.current, url, container, () => button.current?.focus()),
    );
    return () => void opened.then((close) => close?.());
  }, [shells]);
  return (
    <div class="card">
      <div class="bar">
        <button ref={button} onClick={() => setShells(shells + 1)}>
          Start a shell
        </button>
        <span class="quiet">Shift+Tab leaves the terminal.</span>
      </div>
      <div class="shell" ref={box} />
    </div>
  );
}
