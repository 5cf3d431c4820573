/**
 * The dashboard as one HTML file. This value is a placeholder: the build (.ci/embedded-modules.mjs) replaces it with a
 * page that contains the bundled main.ts. Embedding the page as a string lets the package work inside any bundle.
 */
export const dashboardHtml = "<!doctype html><title>rxraft</title>The dashboard is not built; run `npm run build`.";
