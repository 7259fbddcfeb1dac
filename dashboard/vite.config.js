export default { build: { license: { fileName: "licences.txt" }, modulePreload: { polyfill: false }, assetsInlineLimit: 0 } };
