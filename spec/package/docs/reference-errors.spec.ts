/** docs/reference/errors.md has every error and every warning of the code, and no other. */
import { CODES, RULES } from "../../../lib/events/problems/rules.js";
import { EVENT_TYPES } from "../../../lib/events/text.js";
import * as errors from "../../../lib/base/errors.js";
import { TransactionRefusedError } from "../../../lib/sqlite/base/refusal.js";
import { errorCodes, warningCodes } from "./codes.js";
import { codeIn, ReferencePage } from "./reference-page.js";

const page = new ReferencePage("errors.md");

describe("the page of errors", () => {
  it("lists every error that rxraft throws, with its code", () => {
    expect(
      page
        .rows("thrown")
        .map(({ thrown, code }) => [...codeIn(thrown), ...codeIn(code)])
        .toSorted(),
    ).toEqual(errorCodes());
  });

  it("gives each error its HTTP statuses", () => {
    const classes = { ...errors.ERROR_CLASSES, TransactionRefusedError };
    for (const { thrown, status } of page.rows("thrown")) {
      const { prototype } = classes[codeIn(thrown)[0] as keyof typeof classes];
      const variants = [{}, { reason: "forbidden", outcome: "refused", operation: "propose" }];
      const statuses = new Set(variants.map((fields) => Reflect.get(prototype, "suggestedStatus", fields)));
      expect([thrown, status]).toEqual([thrown, [...statuses].toSorted().join(", ")]);
    }
  });

  it("lists every reason of a JobError", () => {
    const reasons = { stuck: 0, badResult: 0, skipped: 0, gaveUp: 0, unrecorded: 0, clock: 0, doubtful: 0 };
    expect(page.names("`reason`")).toEqual(
      Object.keys(reasons satisfies Record<errors.JobError["reason"], number>).toSorted(),
    );
  });

  it("lists exactly the codes of the warnings", () => {
    expect(page.names("code")).toEqual(warningCodes());
  });

  it("links the warning with which a problem begins to that problem", () => {
    const problems = Object.fromEntries(page.rows("code").map((row) => [codeIn(row["code"]).join(), row["problem"]]));
    const expected = CODES.flatMap((code) => {
      const { warning } = RULES[code];
      return warning === undefined ? [] : [[warning, `[${code}](problems.md#${code.toLowerCase()})`] as const];
    });
    expect(problems).toMatchObject(Object.fromEntries(expected));
  });

  it("names only events that exist", () => {
    expect(EVENT_TYPES).toEqual(expect.arrayContaining(page.rows("code").flatMap(({ event }) => codeIn(event))));
  });
});
