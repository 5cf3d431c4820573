import config from "./jest.config.js";
import { releases } from "./spec/releases/releases.mjs";

process.env.RXRAFT_LAST_RELEASE = releases().at(-1);

/** Holds this build to the manual of the last release. spec/releases/README.md explains it. */
export default {
  ...config,
  testMatch: ["<rootDir>/spec/package/last-manual/*.check.ts"],
};
