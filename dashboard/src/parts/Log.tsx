// The log of a container, which follows and can be searched.

import { useEffect, useMemo, useState } from "preact/hooks";
import { connect, request } from "../api";
import { Failure } from "./Basics";
import { Virtual } from "./Virtual";

const LINES_MAX = 20_000;
const LINE_LENGTH_MAX = 10_000;

export function Log({ url, container }: { url: string; container: string }) {
  const [lines, setLines] = useState<string[]>([]);
  const [search, setSearch] = useState("");
  const [follows, setFollows] = useState(true);
  const [isPrevious, setPrevious] = useState(false);
  const [hasEnded, setEnded] = useState(false);
  const [error, setError] = useState<string>();
  useEffect(() => {
    const address = `${url}/log?container=${container}&previous=${isPrevious}`;
    const [socket, decoder] = [
      connect(`${address}&follow=true&tailLines=${LINES_MAX}`, "binary.k8s.io"),
      new TextDecoder(),
    ];
    const all = [""];
    let frame = 0;
    setLines([]);
    setEnded(false);
    setError(undefined);
    socket.onmessage = ({ data }) => {
      for (const line of (all.pop() + decoder.decode(data, { stream: true })).split("\n"))
        all.push(line.replace(/\x1b\[[\d;]*m/g, "").slice(0, LINE_LENGTH_MAX));
      all.splice(0, all.length - LINES_MAX);
      cancelAnimationFrame(frame);
      frame = requestAnimationFrame(() => setLines(all.slice(0, all.at(-1) ? undefined : -1)));
    };
    // A WebSocket does not say why it was refused.
    socket.onerror = () => request(`${address}&tailLines=1`).catch((error) => setError(error.message));
    socket.onclose = () => setEnded(true);
    return () => {
      socket.onclose = socket.onerror = null;
      cancelAnimationFrame(frame);
      socket.close();
    };
  }, [isPrevious]);
  const found = useMemo(
    () => lines.filter((line) => !search || line.toLowerCase().includes(search.toLowerCase())),
    [lines, search],
  );
  return (
    <div class="card">
      <div class="bar">
        <label>
          Find <input type="search" onInput={(event) => setSearch(event.currentTarget.value)} />
        </label>
        <label>
          <input type="checkbox" checked={follows} onChange={() => setFollows(!follows)} /> Follow
        </label>
        <label>
          <input type="checkbox" checked={isPrevious} onChange={() => setPrevious(!isPrevious)} /> Previous run
        </label>
        <span class="quiet">
          {found.length} of {lines.length} lines{hasEnded && ", no more follow"}
        </span>
      </div>
      <Failure error={error} />
      <Virtual label="Log" items={found} rem={1.25} look="log" follows={follows}>
        {(line) => line}
      </Virtual>
    </div>
  );
}
