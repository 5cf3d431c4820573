// `import` and `require` must give the same objects, and every class must have kept its name.
const assert = require("node:assert/strict");

async function check(entryPoint) {
  const required = Object.entries(require(entryPoint));
  const imported = await import(entryPoint);
  assert.ok(required.length > 0, `${entryPoint} exports nothing`);
  for (const [name, value] of required) {
    assert.equal(imported[name], value, `${entryPoint} has two copies of ${name}`);
    if (typeof value === "function" && /^[A-Z]/.test(name)) assert.equal(value.name, name);
  }
}

Promise.all(require("./entry-points.json").map(check)).then(() => console.log("passed"));
