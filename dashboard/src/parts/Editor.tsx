// An object as YAML. An edit is checked by the server and shown as a diff before it is saved.

import { structuredPatch } from "diff";
import { useState } from "preact/hooks";
import { request } from "../api";
import { useLoaded } from "../live";
import { Failure } from "./Basics";

const YAML = "application/yaml";

/** The server keeps them if an update has none. */
const withoutManagedFields = (text: string) =>
  text.replace(/^(metadata:\n(?:(?: .*)?\n)*?) {2}managedFields:\n(?: {2}[ -].*\n)*/m, "$1");

export function Editor({ url, version }: { url: string; version: string }) {
  const stored = useLoaded(async () => withoutManagedFields(await request(url, { accept: YAML })), [url, version]);
  const [draft, setDraft] = useState<{ from: string; text: string; isChecked?: boolean }>();
  const [error, setError] = useState<string>();
  const send = async (isDryRun: boolean) => {
    try {
      await request(`${url}?fieldValidation=Strict${isDryRun ? "&dryRun=All" : ""}`, {
        method: "PUT",
        type: YAML,
        body: draft?.text,
      });
      setDraft((now) => (isDryRun ? now && { ...now, isChecked: now === draft } : undefined));
      setError(undefined);
    } catch (error) {
      setError((error as Error).message);
    }
  };
  return (
    <div class="card">
      <Failure error={error ?? stored.error} />
      <div class="bar">
        <button disabled={!draft} onClick={() => send(true)}>
          Review changes
        </button>
        <button class="primary" disabled={!draft?.isChecked} onClick={() => send(false)}>
          Save
        </button>
        <button
          disabled={!draft}
          onClick={() => {
            setDraft(undefined);
            setError(undefined);
          }}
        >
          Discard
        </button>
      </div>
      {draft?.isChecked && (
        <div class="diff" role="status">
          {structuredPatch("", "", draft.from, draft.text, "", "", { context: 2 })
            .hunks.flatMap((hunk) => [`Line ${hunk.newStart}`, ...hunk.lines])
            .map((line) =>
              line[0] === "+" ? (
                <ins class="good">{line}</ins>
              ) : line[0] === "-" ? (
                <del class="bad">{line}</del>
              ) : (
                <div>{line}</div>
              ),
            )}
        </div>
      )}
      <textarea
        aria-label="YAML"
        spellcheck={false}
        disabled={!stored.value}
        value={draft?.text ?? stored.value ?? ""}
        onInput={(event) => setDraft({ from: draft?.from ?? stored.value ?? "", text: event.currentTarget.value })}
      />
    </div>
  );
}
