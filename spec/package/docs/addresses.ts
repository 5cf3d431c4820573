import { reservePorts } from "../../support/ports.js";

/** Gives every address in an example a port of its own, so that examples can run at the same time. */
export class Addresses {
  readonly #ports = new Map<string, number>();

  /** Replaces the ports in the text, and the hosts `10.0.0.x` by `127.0.0.1`. Such peers keep their manual bootstrap. */
  async translate(text: string): Promise<string> {
    const pattern = /\b(127\.0\.0\.1|10\.0\.0\.\d+):(\d+)(?:\/(\d+))?/g;
    for (const [, host = "", ...ports] of text.matchAll(pattern)) {
      for (const port of ports) if (port !== undefined && port !== "0") await this.#reserve(`${host}:${port}`);
    }
    const portOf = (host: string, port: string): string => String(this.#ports.get(`${host}:${port}`) ?? port);
    return text
      .replaceAll(/--peers \w+=10\./g, "--founding manual $&")
      .replaceAll(
        pattern,
        (_, host: string, port: string, http?: string) =>
          `127.0.0.1:${portOf(host, port)}${http === undefined ? "" : `/${portOf(host, http)}`}`,
      );
  }

  async #reserve(address: string): Promise<void> {
    if (this.#ports.has(address)) return;
    const [port = 0] = await reservePorts(1);
    this.#ports.set(address, port);
  }
}
