import { connect } from "../../../lib/remote/client/index.js";
import { storeHandler } from "../../../lib/ops/http/index.js";
import { authorize, listen, TOKENS } from "../../support/served-store.js";
import { describeStore } from "./contract.js";
import { stageOf } from "./stage.js";

describeStore("a member", (settings) => stageOf((cluster) => cluster.member("b"), settings));

describeStore("a client in memory", (settings) => stageOf((cluster) => cluster.connect(settings)));

describeStore("a client over HTTP", (settings) =>
  stageOf(async (cluster, atEnd) => {
    const servers = await Promise.all(
      cluster.members.map((member) => listen(storeHandler(member, { authorize }), atEnd)),
    );
    return connect(
      servers.map(({ url }) => url),
      { ...settings, token: TOKENS.write },
    );
  }),
);
