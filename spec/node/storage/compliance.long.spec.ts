import { storageSuite } from "../../../lib/testing/storage-suite.js";
import { fileFixture } from "../../support/file-fixture.js";

describe("FileStorage passes the compliance suite with its disk threads:", () => {
  for (const { name, run } of storageSuite(fileFixture)) it(name, run);
});
