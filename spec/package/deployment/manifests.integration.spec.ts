import { spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { StatefulSet } from "kubernetes-models/apps/v1/StatefulSet";
import { NetworkPolicy } from "kubernetes-models/networking.k8s.io/v1/NetworkPolicy";
import { PodDisruptionBudget } from "kubernetes-models/policy/v1/PodDisruptionBudget";
import { Pod } from "kubernetes-models/v1/Pod";
import { Service } from "kubernetes-models/v1/Service";
import { parse } from "yaml";
import { parsePeers } from "../../../lib/cli/addresses.js";
import { usageError, wordsOf } from "../docs/command-line.js";
import { blocksOf, commandsOf, ROOT } from "../docs/markdown.js";
import { defined } from "../../support/defined.js";
import { long } from "../../support/long.js";
import { composePlans, kubernetesObjects, kubernetesPlans } from "./manifests.js";

const MODELS: Record<string, new () => { validate(): void }> = {
  NetworkPolicy,
  PodDisruptionBudget,
  Service,
  StatefulSet,
};

describe("kubernetes.yml", () => {
  const objects = kubernetesObjects();

  it.each(objects)("has a $kind that fits the schema of Kubernetes", (object) => {
    const Model = defined(MODELS[object.kind]);
    expect(() => Object.assign(new Model(), object).validate()).not.toThrow();
    expect(() => Object.assign(new Model(), object, { spec: 1 }).validate()).toThrow("spec");
  });

  it("starts all pods at once, and publishes their names before they are ready", () => {
    expect([objects.at(0), objects.at(-1)]).toMatchObject([
      { metadata: { name: "rxraft-peers" }, spec: { clusterIP: "None", publishNotReadyAddresses: true } },
      { spec: { serviceName: "rxraft-peers", podManagementPolicy: "Parallel" } },
    ]);
  });
});

describe("the restore on Kubernetes", () => {
  it("has a pod that fits the schema", () => {
    const pod = parse(readFileSync(join(ROOT, "examples/deployment/restore-pod.yml"), "utf8")) as object;
    expect(() => Object.assign(new Pod(), pod).validate()).not.toThrow();
  });

  it("has a valid command, with the id, the directory and the peers of the first pod", async () => {
    const commands = blocksOf(readFileSync(join(ROOT, "docs/operations/backup-and-recovery.md"), "utf8")).flatMap(
      commandsOf,
    );
    const words = wordsOf(defined(commands.find((line) => /^kubectl .* rxraft restore /.test(line))));
    expect(await usageError(words.slice(words.indexOf("restore")))).toBeNull();
    const flags = ["--id", "--data", "--peers"].map((flag) => `${flag}=${words[words.indexOf(flag) + 1] ?? ""}`);
    expect(kubernetesPlans()[0]?.args).toEqual(expect.arrayContaining(flags));
  });
});

long(it)("docker-compose.yml fits the schema of Compose, and a misspelt copy does not", () => {
  const directory = mkdtempSync(join(tmpdir(), "rxraft-"));
  const files = [
    join(__dirname, "../../../examples/deployment/docker-compose.yml"),
    join(directory, "compose.yml"),
  ] as const;
  try {
    writeFileSync(files[1], readFileSync(files[0], "utf8").replace("read_only", "readonly"));
    const { stdout } = spawnSync(
      process.execPath,
      ["node_modules/dclint/bin/dclint.cjs", "--formatter", "json", ...files],
      { encoding: "utf8" },
    );
    const results = JSON.parse(stdout) as { messages: { rule: string }[] }[];
    // The other rules of this linter are about style.
    const faults = results.map(({ messages }) => messages.filter(({ rule }) => /^(invalid|unknown)-/.test(rule)));
    expect(faults).toMatchObject([[], [{ rule: "invalid-schema" }]]);
  } finally {
    rmSync(directory, { recursive: true });
  }
});

describe.each([
  ["kubernetes.yml", kubernetesPlans()],
  ["docker-compose.yml", composePlans()],
])("%s", (_, plans) => {
  it.each(plans)("gives $host a valid command line, which names every container as a peer", async ({ args }) => {
    expect(await usageError(args)).toBeNull();
    expect(args).toContainEqual(expect.stringMatching(/^--secret-file=/));
    expect(args).not.toContain("--founding=auto");
    const peers = parsePeers(defined(/--peers=(\S+)/.exec(args.join(" "))?.[1]));
    expect(Object.values(peers).map(({ address }) => address.split(":")[0])).toEqual(plans.map(({ host }) => host));
  });
});
