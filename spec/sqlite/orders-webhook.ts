import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { json } from "node:stream/consumers";
import { BehaviorSubject, filter, firstValueFrom } from "rxjs";

export const everyTenth = (call: number): boolean => call % 10 === 0;

/** Receives the calls of the orders service. */
export class Webhook {
  /** The idempotency key of each call, whether it has failed or not. */
  readonly calls: string[] = [];
  /** The body of the first successful call with each key, in the order of arrival. */
  readonly arrivals = new Map<string, unknown>();
  /** Says which keys it never accepts. */
  rejects = (_key: string): boolean => false;
  readonly #changes = new BehaviorSubject(null);
  readonly #server = createServer((request, response) => {
    json(request).then(
      (body) => response.writeHead(this.#receive(String(request.headers["idempotency-key"]), body)).end(),
      () => response.writeHead(400).end(), // a killed caller has sent half a request
    );
  });

  /** @param fails gets the number of a call, from 1. */
  static async open(fails: (call: number) => boolean = () => false): Promise<Webhook> {
    const webhook = new Webhook(fails);
    await once(webhook.#server.listen(0, "127.0.0.1"), "listening");
    return webhook;
  }

  private constructor(public fails: (call: number) => boolean) {}

  get url(): string {
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  /** Those of the keys that have arrived, in the order of their first arrival. */
  arrivalsOf(keys: readonly string[]): string[] {
    const wanted = new Set(keys);
    return [...this.arrivals.keys()].filter((key) => wanted.has(key));
  }

  async whenArrived(keys: readonly string[]): Promise<void> {
    await firstValueFrom(this.#changes.pipe(filter(() => keys.every((key) => this.arrivals.has(key)))));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#server[Symbol.asyncDispose]();
  }

  #receive(key: string, body: unknown): number {
    const call = this.calls.push(key);
    if (this.rejects(key)) return 422;
    if (this.fails(call)) return 503;
    if (!this.arrivals.has(key)) this.arrivals.set(key, body);
    this.#changes.next(null);
    return 204;
  }
}

export function keyOf({ id, status }: { readonly id: string; readonly status: string }): string {
  return `${id}/${status}`;
}
