import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { IStatefulSet } from "kubernetes-models/apps/v1/StatefulSet";
import { parse, parseAllDocuments } from "yaml";
import { defined } from "../../support/defined.js";

/** How a manifest runs one node. */
export interface ContainerPlan {
  /** The name under which the other containers find this container. */
  readonly host: string;
  readonly args: readonly string[];
  /** The port of the Compose host that leads to this container's HTTP port. */
  readonly publishedPort?: string;
  /** The value of `RXRAFT_ENDPOINT`. */
  readonly endpoint: string;
  readonly volume: string;
  readonly secrets: string;
  /** The port and path of each probe, such as `8101/readyz`. */
  readonly readiness: string;
  readonly liveness: readonly string[];
  readonly graceMs: number;
}

export function kubernetesObjects(): { readonly kind: string }[] {
  return parseAllDocuments(read("kubernetes.yml")).map((document) => parse(String(document)) as { kind: string });
}

export function kubernetesPlans(): ContainerPlan[] {
  const set = kubernetesObjects().find(({ kind }) => kind === "StatefulSet") as IStatefulSet;
  const { replicas = 1, serviceName, template, volumeClaimTemplates } = defined(set.spec);
  const pod = defined(template.spec);
  const { args, env, ports, volumeMounts, startupProbe, livenessProbe, readinessProbe } = defined(pod.containers[0]);
  const targetOf = (probe: typeof readinessProbe): string => {
    const { port, path = "/" } = defined(probe?.httpGet);
    return `${named(ports, port).containerPort}${path}`;
  };
  return Array.from({ length: replicas }, (_, ordinal) => {
    const name = `${defined(set.metadata?.name)}-${ordinal}`;
    const fields: Record<string, string> = { "metadata.name": name, "metadata.namespace": "default" };
    const expand = (text = ""): string =>
      text.replaceAll(/\$\((\w+)\)/g, (_all, variable) =>
        defined(fields[named(env, variable).valueFrom?.fieldRef?.fieldPath ?? ""]),
      );
    return {
      host: `${name}.${serviceName}.default.svc`,
      args: defined(args).map(expand),
      endpoint: expand(named(env, "RXRAFT_ENDPOINT").value),
      volume: named(volumeMounts, volumeClaimTemplates?.[0]?.metadata?.name).mountPath,
      secrets: named(volumeMounts, pod.volumes?.find(({ secret }) => secret !== undefined)?.name).mountPath,
      readiness: targetOf(readinessProbe),
      liveness: [startupProbe, livenessProbe].map(targetOf),
      graceMs: defined(pod.terminationGracePeriodSeconds) * 1000,
    };
  });
}

interface ComposeService {
  readonly command: readonly string[];
  readonly environment: { readonly RXRAFT_ENDPOINT: string };
  readonly ports: readonly string[];
  readonly volumes: readonly string[];
  readonly healthcheck: { readonly test: readonly string[] };
  readonly stop_grace_period: string;
}

export function composePlans(): ContainerPlan[] {
  const { services } = parse(read("docker-compose.yml"), { merge: true }) as {
    services: Record<string, ComposeService>;
  };
  return Object.entries(services).map(([host, service]) => ({
    host,
    args: service.command,
    publishedPort: defined(service.ports[0]?.split(":")[1]),
    endpoint: service.environment.RXRAFT_ENDPOINT,
    volume: defined(service.volumes[0]?.split(":")[1]),
    secrets: "/run/secrets",
    readiness: defined(/127\.0\.0\.1:(\d+\/\w+)/.exec(service.healthcheck.test.join(" "))?.[1]),
    liveness: [],
    graceMs: Number(defined(/^(\d+)s$/.exec(service.stop_grace_period))[1]) * 1000,
  }));
}

function named<T extends { name?: string }>(list: readonly T[] | undefined, name: unknown): T {
  return defined(list?.find((each) => each.name === name));
}

function read(file: string): string {
  return readFileSync(join(__dirname, "../../../examples/deployment", file), "utf8");
}
