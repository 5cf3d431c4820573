import config from "./jest.config.js";

/** Every test, those in `*.long.spec.ts` included. */
export default { ...config, testPathIgnorePatterns: [], maxWorkers: "100%", testTimeout: 3_600_000 };
