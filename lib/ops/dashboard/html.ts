/**
 * The dashboard as one HTML file. This value is a placeholder: the build (scripts/embedded-modules.mjs) replaces it
 * with a page that contains the bundled main.ts. The page is a string rather than a file, so that it still works when
 * an application bundles rxraft.
 */
export const dashboardHtml = "<!doctype html><title>rxraft</title>The dashboard is not built; run `npm run build`.";
