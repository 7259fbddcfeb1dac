// Connects a terminal emulator with `exec`.

import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import "@xterm/xterm/css/xterm.css";
import { connect, request } from "./api";

/** The first byte of each message. */
const [STDIN, OUTCOME, RESIZE] = [0, 3, 4];

// xterm.js creates style elements and has no option for the nonce that the page's policy asks of them.
const createElement = document.createElement.bind(document);
document.createElement = (name: string, options?: ElementCreationOptions) => {
  const element = createElement(name, options);
  if (name === "style") element.nonce = document.querySelector<HTMLMetaElement>("meta[name=style-nonce]")!.content;
  return element;
};

/** Returns the function that ends the shell. */
export function open(box: HTMLElement, pod: string, container: string, leave: () => void): () => void {
  const [terminal, fit] = [new Terminal({ screenReaderMode: true, fontSize: 14 }), new FitAddon()];
  terminal.loadAddon(fit);
  terminal.open(box);
  terminal.attachCustomKeyEventHandler((event) => {
    if (event.key !== "Tab" || !event.shiftKey) return true;
    event.preventDefault();
    leave();
    return false;
  });
  const address = `${pod}/exec?container=${container}&command=sh&stdin=true&stdout=true&tty=true`;
  const socket = connect(address, "v4.channel.k8s.io");
  const send = (channel: number, text: string) =>
    socket.readyState === WebSocket.OPEN && socket.send(new TextEncoder().encode(String.fromCharCode(channel) + text));
  const sizes = new ResizeObserver(() => {
    fit.fit();
    send(RESIZE, JSON.stringify({ Width: terminal.cols, Height: terminal.rows }));
  });
  terminal.onData((text) => send(STDIN, text));
  socket.onopen = () => {
    sizes.observe(box);
    terminal.focus();
  };
  socket.onmessage = ({ data }) => {
    const bytes = new Uint8Array(data);
    if (bytes[0] !== OUTCOME) terminal.write(bytes.subarray(1));
    else if (bytes.length > 1) terminal.write(JSON.parse(new TextDecoder().decode(bytes.subarray(1))).message ?? "");
  };
  socket.onerror = () => request(address).catch((error) => terminal.writeln(error.message));
  socket.onclose = () => terminal.writeln("\r\n[The shell has ended.]");
  return () => {
    socket.onclose = socket.onerror = null;
    socket.close();
    sizes.disconnect();
    terminal.dispose();
  };
}
