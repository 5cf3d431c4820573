/** The replica r3, which holds the lock "outbox" until it is killed. Its argument is the URL of a store. */
import { connect } from "../../../lib/remote/client/index.js";

const store = await connect(process.argv[2] ?? "", { name: "r3", state: false });
await store.lock("outbox");
