import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";

const read = (path: string): string => readFileSync(join(__dirname, path), "utf8");
const allOf = (pattern: RegExp, text: string): string[] => [...text.matchAll(pattern)].map(([found]) => found);

test("the tests below cover every peer", () => {
  const folders = readdirSync(__dirname, { withFileTypes: true }).filter((entry) => entry.isDirectory());
  expect(folders.map(({ name }) => name).sort()).toEqual(["etcd", "etcd3", "hashicorp", "load", "openraft"]);
  expect(read("load/go.mod")).not.toContain("require");
});

test.each(["etcd", "hashicorp"])("%s/go.sum has a checksum for each module of go.mod", (peer) => {
  const required = allOf(/[\w-]+\.\S+ v\d\S+/g, read(`${peer}/go.mod`));
  expect(required).not.toEqual([]);
  expect(allOf(/^\S+ \S+(?= h1:)/gm, read(`${peer}/go.sum`))).toEqual(expect.arrayContaining(required));
});

describe("openraft/Cargo.lock", () => {
  const lock = read("openraft/Cargo.lock");
  const crates = [...lock.matchAll(/^name = "(.+)"\r?\nversion = "(.+)"/gm)];
  const versions = new Map(crates.map(([, name = "", version = ""]) => [name, version]));

  it("has the dependencies of Cargo.toml, in their versions", () => {
    const [section = ""] = allOf(/(?<=^\[dependencies\])[^]*?^\[/gm, read("openraft/Cargo.toml"));
    const required = [...section.matchAll(/^([\w-]+) = [^"]*"=?([^"]+)"/gm)];
    const [own = ""] = allOf(/name = "bench-openraft"[^\]]*/g, lock);
    expect(required).not.toEqual([]);
    expect(allOf(/(?<=^ ")[\w-]+/gm, own)).toEqual(required.map(([, name]) => name).sort());
    const unmet = required.filter(
      ([, name = "", version = ""]) => !`${versions.get(name) ?? ""}.`.startsWith(`${version}.`),
    );
    expect(unmet.map(([line]) => line)).toEqual([]);
  });

  it("has all crates of openraft in one version", () => {
    const family = [...versions].filter(([name]) => name.startsWith("openraft-"));
    expect(new Set(family.map(([, version]) => version))).toEqual(new Set([versions.get("openraft")]));
  });

  it("names no mirror of crates.io", () => {
    const sources = new Set(allOf(/(?<=^source = ")[^"]+/gm, lock));
    expect([...sources]).toEqual(["registry+https://github.com/rust-lang/crates.io-index"]);
  });
});

describe("etcd3/package-lock.json", () => {
  type Package = Partial<Record<"dependencies" | "version" | "integrity" | "resolved", unknown>>;
  const { packages } = JSON.parse(read("etcd3/package-lock.json")) as { packages: Record<string, Package> };
  const { "": own, ...installed } = packages;

  it("has the dependency of package.json, in its version", () => {
    const { dependencies } = JSON.parse(read("etcd3/package.json")) as Package;
    expect(own?.dependencies).toEqual(dependencies);
    expect({ etcd3: installed["node_modules/etcd3"]?.version }).toEqual(dependencies);
  });

  it("has a checksum for each package, and names no registry", () => {
    expect(Object.entries(installed).filter(([, each]) => !("integrity" in each) || "resolved" in each)).toEqual([]);
  });
});
