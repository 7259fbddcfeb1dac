// The buttons of actions, and the dialog that asks before one is done.

import { createContext } from "preact";
import { useContext, useEffect, useRef, useState } from "preact/hooks";
import type { Action, Plan } from "../actions";
import { request } from "../api";
import { useLoaded } from "../live";
import { Failure } from "./Basics";

/** Opens the dialog, which stays when the button that opened it scrolls away. */
export const Ask = createContext((_: Action) => {});

export function Actions({ actions }: { actions: Action[] }) {
  const ask = useContext(Ask);
  return (
    <div class="actions">
      {actions.map((action) => (
        <button aria-label={`${action.verb} ${action.subject}`} onClick={() => ask(action)}>
          {action.verb}
        </button>
      ))}
    </div>
  );
}

function dryRun({ write }: Plan): Promise<unknown> {
  // The body of a deletion takes the place of its query.
  return request(
    `${write.url}?dryRun=All`,
    write.method === "DELETE" ? { ...write, body: { ...(write.body as object), dryRun: ["All"] } } : write,
  );
}

function Command({ text }: { text: string }) {
  return (
    <div class="command">
      <code>{text}</code>
      <button type="button" onClick={() => navigator.clipboard.writeText(text)}>
        Copy
      </button>
    </div>
  );
}

export function Confirmation({ action, onClose }: { action: Action; onClose: () => void }) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [input, setInput] = useState(action.input?.value ?? "");
  const [progress, setProgress] = useState("");
  const [failure, setFailure] = useState<string>();
  const [stop] = useState(() => new AbortController());
  const { value, error } = useLoaded(async () => {
    const plan = await action.plan(input);
    return {
      plan,
      input,
      refusal: await dryRun(plan).then(
        () => undefined,
        (error: Error) => error.message,
      ),
    };
  }, [input]);
  useEffect(() => {
    dialog.current?.showModal();
    return () => stop.abort();
  }, []);
  const mayRun = value?.input === input && !value.refusal && !progress;
  const submit = async (event: Event) => {
    event.preventDefault();
    if (!mayRun) return;
    setProgress("Working…");
    try {
      await request(value.plan.write.url, value.plan.write);
      await value.plan.finish?.(setProgress, stop.signal);
      dialog.current?.close();
    } catch (error) {
      setFailure((error as Error).message);
      setProgress("");
    }
  };
  return (
    <dialog ref={dialog} onClose={onClose} aria-labelledby="question">
      <form onSubmit={submit}>
        <h2 id="question">
          {action.verb} {action.subject}
        </h2>
        {action.advice && (
          <>
            <p>{action.advice.text}</p>
            <Command text={action.advice.command} />
            <p>Or, inside the cluster:</p>
          </>
        )}
        {action.input && (
          <label>
            {action.input.label}{" "}
            <input
              inputMode={action.input.type === "number" ? "numeric" : "text"}
              value={input}
              onInput={(event) => setInput(event.currentTarget.value.trim())}
            />
          </label>
        )}
        <p role="status">{progress || value?.plan.effect}</p>
        {value && <Command text={value.plan.command} />}
        <Failure error={error ?? value?.refusal ?? failure} />
        <div class="actions">
          <button type="button" onClick={() => dialog.current?.close()}>
            Cancel
          </button>
          <button class="primary" disabled={!mayRun}>
            {action.verb}
          </button>
        </div>
      </form>
    </dialog>
  );
}
