import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { Child } from "./child.js";
import { defined } from "./defined.js";
import { temporaryDirectory } from "./file-fixture.js";
import { ask } from "./http-request.js";
import { reservePorts } from "./ports.js";
import { pathOfProgram } from "./programs.js";

const PROXIES = {
  nginx: { args: ["-p", ".", "-c", "proxy.conf", "-e", "stderr"], configure: nginxConfiguration },
  HAProxy: { args: ["-f", "proxy.conf"], configure: haproxyConfiguration },
};

/**
 * Starts a real proxy with its default balancing. Resolves with its URL, whose path `/store` it strips, once it answers.
 * @param healthPath what HAProxy asks each member four times a second. Default: it only connects, every 2 s.
 */
export async function startProxy(
  name: keyof typeof PROXIES,
  urls: readonly string[],
  atEnd: (cleanUp: () => unknown) => void,
  healthPath?: string,
): Promise<string> {
  const { args, configure } = PROXIES[name];
  const directory = temporaryDirectory();
  const address = `127.0.0.1:${defined((await reservePorts(1))[0])}`;
  const hosts = urls.map((url) => new URL(url).host);
  writeFileSync(join(directory, "proxy.conf"), configure(address, hosts, healthPath));
  const proxy = new Child(defined(pathOfProgram(name)), args, { cwd: directory });
  atEnd(async () => {
    proxy.process.kill("SIGTERM");
    await proxy.ended;
    rmSync(directory, { recursive: true });
  });
  const url = `http://${address}/store`;
  while ((await ask(`${url}/`).catch(() => null)) === null) {
    if (proxy.process.exitCode !== null) throw new Error(`${name} has ended: ${(await proxy.ended).stderr}`);
    await setTimeout(20);
  }
  return url;
}

/** The paths only let it run without privileges. */
function nginxConfiguration(address: string, hosts: readonly string[]): string {
  const paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((kind) => `${kind}_temp_path ${kind};`);
  // If root starts nginx, its workers would otherwise become a user who can't write to the directory.
  const user = process.getuid?.() === 0 ? "user root;" : "";
  return `${user} daemon off; pid nginx.pid; events {}
    http {
      access_log access.log; ${paths.join(" ")}
      upstream members { ${hosts.map((host) => `server ${host};`).join(" ")} }
      server { listen ${address}; location /store/ { proxy_pass http://members/; } }
    }`;
}

/** The timeouts are those of Debian's configuration. */
function haproxyConfiguration(address: string, hosts: readonly string[], healthPath?: string): string {
  const checks = [`option httpchk GET ${healthPath}`, "timeout check 10s", "default-server inter 250ms rise 1 fall 1"];
  return `global
      maxconn 400
    listen members
      bind ${address}
      mode http
      timeout connect 5s
      timeout client 50s
      timeout server 50s
      http-request replace-path /store(.*) \\1
      ${healthPath === undefined ? "" : checks.join("\n")}
      ${hosts.map((host, i) => `server member${i} ${host} check\n`).join("")}`;
}
