/** Puts the style sheet into the page, so that the first paint waits for no second request. */
const inlineStyle = {
  name: "inline-style",
  transformIndexHtml(page, { bundle }) {
    const [link, file] = page.match(/<link rel="stylesheet"[^>]* href="\/([^"]+)">/);
    const { source } = bundle[file];
    delete bundle[file];
    return page.replace(link, () => `<style nonce="STYLE_NONCE">${source}</style>`);
  },
};

export default {
  plugins: [inlineStyle],
  build: { license: { fileName: "licences.txt" }, modulePreload: { polyfill: false }, assetsInlineLimit: 0 },
};
