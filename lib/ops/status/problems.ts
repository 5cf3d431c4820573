import { isTime } from "../../base/fields.js";
import { isText, listOf, shape } from "../../base/shapes.js";

/** Checks the `problems` that a member has sent. */
export const isProblemList = listOf(
  shape({ code: isText, severity: isText, subject: isText, sinceTime: isTime, message: isText, nextStep: isText }),
);
