import { once } from "node:events";
import type { Server } from "node:http";
import { ask, type Call } from "../../../support/http-request.js";
import { ServedList, TOKENS } from "../../../support/served-store.js";

const [ADA, BOB] = ["claim=ada-0123456789abcdef", "claim=bob-0123456789abcdef"];

describe("the routes of locks", () => {
  let served: ServedList;
  let server: Server;
  let url: string;
  const call = (method: string, path: string, options?: Call): Promise<string> =>
    ask(url + path, { method, token: TOKENS.write, ...options });
  const tokenIn = (answer: string): number => Number(/^200 .*"token":(\d+)/.exec(answer)?.[1]);

  beforeEach(async () => {
    served = await ServedList.open();
    ({ server, url } = await served.serve());
  });
  afterEach(() => served[Symbol.asyncDispose]());

  it("grant, renew and release a lock, and pass it to the request that waits", async () => {
    const first = tokenIn(await call("PUT", `/locks/a/b?${ADA}&owner=ada`));
    expect(tokenIn(await call("PUT", `/locks/a%2Fb?${ADA}&token=${first}`))).toBe(first);
    expect(await call("PUT", `/locks/a/b?${BOB}&owner=bob`)).toMatch(/^409 .*"queued".*held by ada/);
    const waiting = call("PUT", `/locks/a/b?${BOB}&waitMs=60000`);

    const list = await call("GET", "/locks", { token: TOKENS.read });
    expect(list).toMatch(/^200 .*"a\/b".*ada.*bob/);
    expect(list).not.toContain("0123456789abcdef");
    expect(await call("DELETE", `/locks/a/b?${ADA}`)).toBe("204 ");
    expect(tokenIn(await waiting)).toBeGreaterThan(first);
    expect(await call("DELETE", `/locks/a/b?${ADA}`)).toBe("204 ");
    expect(await served.member.tryLock("a/b")).toBeNull();
  });

  it("don't queue a claim with queue=false", async () => {
    const lock = await served.member.lock("job");
    expect(await call("PUT", `/locks/job?${BOB}&queue=false`)).toMatch(/^409 .*"taken".*held by a/);
    await lock.release();
    expect(await call("GET", "/locks")).toBe('200 {"locks":[]}');
  });

  it("tell a holder that comes after its TTL that the lock is lost, and make no new claim", async () => {
    const answer = await call("PUT", `/locks/job?${ADA}&ttlMs=1000`);
    expect(Number(/"validMs":(\d+)/.exec(answer)?.[1])).toBeGreaterThanOrEqual(800);
    await served.cluster.advance(1_500);
    expect(await call("PUT", `/locks/job?${ADA}&token=${tokenIn(answer)}`)).toMatch(/^409 .*"lost"/);
    expect(await call("GET", "/locks")).toBe('200 {"locks":[]}');
  });

  it("keep a claim in the queue while its request waits for longer than the TTL", async () => {
    const lock = await served.member.lock("job");
    await call("PUT", `/locks/job?${ADA}&ttlMs=3000`);
    const arrived = once(server, "request");
    const waiting = call("PUT", `/locks/job?${ADA}&ttlMs=3000&waitMs=60000`);
    await arrived;
    await call("PUT", `/locks/job?${BOB}&ttlMs=60000`);
    await served.cluster.advance(10_000);
    await lock.release();
    expect(await waiting).toMatch(/^200 /);
  });

  it("keep a name as it is", async () => {
    const name = "../größe ?&#%<b>+\n";
    const path = `/locks/${encodeURIComponent(name)}?${ADA}`;
    expect(JSON.parse((await call("PUT", path)).slice(4))).toMatchObject({ name });
    expect(await served.member.tryLock(name)).toBeNull();
  });

  it("take the name from the query too", async () => {
    const path = `/locks?name=${encodeURIComponent("s3://a/../b +")}&${ADA}`;
    expect(await call("PUT", path)).toMatch(/^200 /);
    expect(await served.member.tryLock("s3://a/../b +")).toBeNull();
    expect(await call("DELETE", path)).toBe("204 ");
    expect(await call("GET", "/locks")).toBe('200 {"locks":[]}');
  });

  it("refuse bad input, say what is allowed, and make no claim", async () => {
    const cases: [string, string, RegExp][] = [
      ["PUT", "/locks/job", /^400 .*claim must be .*16/],
      ["PUT", "/locks/job?claim=1", /^400 .*claim must be/],
      ["DELETE", "/locks/job", /^400 .*claim must be/],
      ["PUT", `/locks/job?${ADA}&${BOB}`, /^400 .*claim is given twice/],
      ["PUT", `/locks/job?${ADA}&ttl=5000`, /^400 .*unknown parameter .*ttl.*takes claim, ttlMs/],
      ["PUT", `/locks/job?${ADA}&ttlMs=10`, /^400 .*ttlMs is .*from 1000 to 3600000/],
      ["PUT", `/locks/job?${ADA}&ttlMs=10s`, /^400 .*ttlMs is .*an integer/],
      ["PUT", `/locks/job?${ADA}&waitMs=-1`, /^400 .*waitMs is .*from 0 to 60000/],
      ["PUT", `/locks/job?${ADA}&token=`, /^400 .*token is .*an integer from 1/],
      ["PUT", `/locks/job?${ADA}&queue=no`, /^400 .*allowed: true, false/],
      ["PUT", `/locks/job?${ADA}&owner=`, /^400 .*owner must have 1 to 256/],
      ["PUT", `/locks/${"x".repeat(257)}?${ADA}`, /^400 .*1 to 256 characters/],
      ["PUT", `/locks/?${ADA}`, /^400 .*1 to 256 characters/],
      ["PUT", `/locks?${ADA}`, /^400 .*name the lock once/],
      ["DELETE", `/locks/job?name=job&${ADA}`, /^400 .*name the lock once/],
      ["PUT", `/locks/%FF?${ADA}`, /^400 .*not percent-encoded UTF-8/],
      ["POST", `/locks/job?${ADA}`, /^405 .*takes PUT, DELETE/],
      ["GET", "/locks?name=job", /^400 .*takes none/],
      ["GET", "/lock", /^404 .*GET \/ lists the resources/],
      ["GET", "/store/locks", /^404 .*mounted at \/store.*basePath/],
    ];
    for (const [method, path, answer] of cases)
      expect([path, await call(method, path)]).toEqual([path, expect.stringMatching(answer)]);
    expect(await call("GET", "/locks")).toBe('200 {"locks":[]}');
  });

  it("refuse parameters in the body, instead of granting a lock with another TTL than was asked for", async () => {
    expect(await call("PUT", `/locks/job?${ADA}`, { body: '{"ttlMs":60000}' })).toMatch(/^400 .*no body.*query/);
  });

  it("let the role read see locks, but neither take nor release them", async () => {
    await call("PUT", `/locks/job?${ADA}`);
    for (const method of ["PUT", "DELETE"])
      expect(await call(method, `/locks/job?${ADA}`, { token: TOKENS.read })).toMatch(/^403 .*may not take the lock/);
    expect(await ask(`${url}/locks`)).toMatch(/^401 .*Authorization: Bearer/);
  });

  it.each([{ cookie: "session=ended" }, { "sec-fetch-site": "same-origin" }, { referer: "http://localhost/" }])(
    "tell a visitor with %j to log in, and not to send a token",
    async (headers) => {
      expect(await ask(`${url}/locks`, { headers })).toMatch(/^401 .*no accepted credentials; log in again"/);
    },
  );

  it("show and give a user only the locks of the grant", async () => {
    ({ url } = await served.serve({ authorize: () => ({ user: "ada", locks: (name) => name.startsWith("ada/") }) }));
    await served.member.lock("payroll");
    expect(await call("PUT", `/locks/payroll?${ADA}`)).toMatch(/^403 /);
    expect(await call("PUT", `/locks/ada/1?${ADA}`)).toMatch(/^200 /);
    expect(JSON.parse((await call("GET", "/locks")).slice(4))).toMatchObject({ locks: [{ name: "ada/1" }] });
  });
});
