/** The contract behind real proxies, which choose a member for each request. */
import { connect } from "../../../lib/remote/client/index.js";
import { storeHandler } from "../../../lib/ops/http/index.js";
import { describeWith } from "../../support/programs.js";
import { startProxy } from "../../support/proxies.js";
import { authorize, listen, TOKENS } from "../../support/served-store.js";
import { describeStore } from "./contract.js";
import { stageOf } from "./stage.js";

for (const proxy of ["nginx", "HAProxy"] as const)
  describeWith(proxy, `${proxy} with its default balancing`, () =>
    describeStore("the contract", (settings) =>
      stageOf(async ({ members }, atEnd) => {
        const urls = members.map(async (member) => (await listen(storeHandler(member, { authorize }), atEnd)).url);
        return connect(await startProxy(proxy, await Promise.all(urls), atEnd), { ...settings, token: TOKENS.write });
      }),
    ),
  );
