import { EXIT } from "../../../lib/cli/terminal.js";
import { defined } from "../../support/defined.js";
import type { Patience } from "./patience.js";
import type { Service } from "./service.js";
import type { Users } from "./users.js";

/** The receiver rejects one order for good. The check after this step sees that all others arrive. */
export async function skipStuckValue(service: Service, users: Users, patience: Patience): Promise<void> {
  const { webhook } = users;
  // Without new orders, the backlog stays short during the minute until the problem begins.
  await users.whilePaused(async () => {
    let badKey: string | undefined;
    webhook.rejects = (key) => key.endsWith("/cancelled") && key === (badKey ??= key);
    await users.customers.place();
    await users.customers.place();
    await patience.until(async () =>
      expect((await service.metricsOf("a")).problems).toContainEqual(expect.objectContaining({ code: "pipeStuck" })),
    );
    expect(await service.attempt("status", "--check")).toMatchObject({ code: EXIT.failed });
    const command = await patience.until(async () => {
      const status = (await service.status()).join("\n");
      expect(status).toContain("the webhook has answered with status 422");
      return defined(/`rxraft (skip-transition .*)`/.exec(status)?.[1]).split(" ");
    });
    // An election may cut the command short, with or without effect.
    await patience.until(async () => {
      const { code, stderr, lines } = await service.attempt(...command);
      if (code !== EXIT.ok) expect(stderr + lines.join()).toContain("is already past");
    });
  });
  await patience.until(async () => expect(await service.attempt("status", "--check")).toMatchObject({ code: EXIT.ok }));
}
