// Jest loads an environment without the `moduleNameMapper`, so the import must name the TypeScript file.
const { default: Environment } = require("./environment.ts");

/** Leaves out the tests that are not long. CI uses it, because it has already run those. */
module.exports = class LongOnlyEnvironment extends Environment {
  #isLongFile;
  #quickTests = new Set();

  constructor(config, context) {
    super(config, context);
    this.#isLongFile = context.testPath.endsWith(".long.spec.ts");
  }

  handleTestEvent(event, state) {
    if (!this.#isLongFile) this.#leaveOutQuickTests(event, state);
    return super.handleTestEvent(event, state);
  }

  #leaveOutQuickTests(event, state) {
    if (event.name === "add_test" && this.global.RXRAFT_LONG_TESTS.depth === 0)
      this.#quickTests.add(state.currentDescribeBlock.children.at(-1));
    // Not earlier, because Jest refuses a `describe` that has hooks and no tests.
    if (event.name === "run_start") this.#removeQuickTests(state.rootDescribeBlock);
  }

  #removeQuickTests(block) {
    block.children = block.children.filter((child) => !this.#quickTests.has(child));
    for (const child of block.children) if (child.type === "describeBlock") this.#removeQuickTests(child);
  }
};
