/**
 * Puts the style sheet and the script into the page. Chromium drops waiting requests when a network interface changes,
 * as it does for each pod, and does not ask for a module again.
 */
const oneFile = {
  name: "one-file",
  generateBundle: {
    // Vite writes the page and completes the script in this hook, too.
    order: "post",
    handler(_, bundle) {
      const page = bundle["index.html"];
      const [styleTag, styleFile] = page.source.match(/<link rel="stylesheet"[^>]* href="\/([^"]+)">/);
      const [scriptTag, scriptFile] = page.source.match(/<script [^>]* src="\/([^"]+)"><\/script>/);
      const { code } = bundle[scriptFile];
      if (/<\/script|<!--/i.test(code)) throw new Error("the script contains text that would end its element");
      page.source = page.source
        .replace(scriptTag, "")
        .replace(styleTag, () => `<style nonce="STYLE_NONCE">${bundle[styleFile].source}</style>`)
        .replace("</body>", () => `<script type="module" nonce="SCRIPT_NONCE">${code}</script></body>`);
      delete bundle[styleFile];
      delete bundle[scriptFile];
    },
  },
};

export default {
  plugins: [oneFile],
  build: {
    license: { fileName: "licences.txt" },
    modulePreload: false,
    assetsInlineLimit: 0,
    rolldownOptions: { output: { codeSplitting: false } },
  },
};
