export * from "./common-errors.js";
export * from "./node-errors.js";
