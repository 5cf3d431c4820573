/**
 * The dashboard as one HTML file. The build replaces this module by one with main.ts and all its imports
 * (.ci/embedded-modules.mjs). So the published package needs no path to a file, and works inside any bundle.
 */
export const dashboardHtml = "<!doctype html><title>rxraft</title>The dashboard is not built; run `npm run build`.";
