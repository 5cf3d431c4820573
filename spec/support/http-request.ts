import { once } from "node:events";
import http, { type IncomingMessage } from "node:http";
import https, { type RequestOptions } from "node:https";
import { text } from "node:stream/consumers";

export type Call = RequestOptions & { readonly body?: string; readonly token?: string };

/** Sends a request on a new connection. Unlike `fetch`, it can set any header. Resolves once the response begins. */
export async function begin(url: string, { body, token, ...options }: Call = {}): Promise<IncomingMessage> {
  const request = (url.startsWith("https") ? https : http).request(url, { agent: false, ...options });
  if (token !== undefined) request.setHeader("Authorization", `Bearer ${token}`);
  const [response] = (await once(request.end(body), "response")) as [IncomingMessage];
  return response;
}

/** Resolves with the status and the body, such as `200 {"status":"ok"}`. */
export async function ask(url: string, call?: Call): Promise<string> {
  const response = await begin(url, call);
  return `${String(response.statusCode)} ${await text(response)}`;
}
