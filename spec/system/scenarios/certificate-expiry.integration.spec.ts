import { X509Certificate } from "node:crypto";
import { rmSync } from "node:fs";
import { firstValueFrom } from "rxjs";
import {
  createRaftNode,
  MemoryStorage,
  ofType,
  openRaftNode,
  type RaftEvent,
  severityOf,
  waitFor,
} from "../../../lib/index.js";
import { TcpTransport } from "../../../lib/node/transport/tcp.js";
import { expiryOf } from "../../../lib/node/transport/tcp/certificate-expiry.js";
import { metricsText } from "../../../lib/ops/telemetry/metrics-text.js";
import { Authority } from "../../support/certificates.js";
import { temporaryDirectory } from "../../support/file-fixture.js";
import { ListMachine } from "../../support/list-machine.js";
import { long } from "../../support/long.js";
import { catchWarnings } from "../../support/warnings.js";

const [MINUTE, DAY] = [60_000, 86_400_000];
const START = Math.floor(Date.now() / 1000) * 1000;
/** Its own certificate lasts for another hour. */
const authority = new Authority("the cluster");
const lasting = (ms: number) =>
  authority.issue({
    name: "a",
    uris: ["rxraft://rxraft/a"],
    validFrom: new Date(START),
    validUntil: new Date(START + ms),
  });

afterEach(() => jest.restoreAllMocks());

it("a running node warns before and when its certificate expires, and its gauge follows a renewal", async () => {
  using warnings = catchWarnings(/RXRAFT_CERTIFICATE_EXPIRES/);
  const now = jest.spyOn(Date, "now").mockReturnValue(START);
  let tls = lasting(20 * MINUTE);
  const events: RaftEvent[] = [];
  await using node = createRaftNode({
    id: "a",
    storage: new MemoryStorage(),
    transport: new TcpTransport({ listen: "127.0.0.1:0", tls: () => tls, pingIntervalMs: 10 }),
    stateMachine: new ListMachine(),
    reporter: (event) => void (event.type === "CertificateExpiryChanged" && events.push(event)),
  });
  await node.start();
  const nextChange = () => firstValueFrom(node.events.pipe(ofType("CertificateExpiryChanged")));
  expect(metricsText(node)()).toContain(
    `rxraft_certificate_expiry_timestamp_seconds{node_id="a"} ${START / 1000 + 1200}`,
  );
  for (const minutes of [16, 21]) {
    now.mockReturnValue(START + minutes * MINUTE);
    await nextChange();
  }
  tls = lasting(DAY);
  await nextChange();
  expect([...warnings]).toEqual([
    expect.stringContaining('"CN=a" expires at'),
    expect.stringContaining('"CN=a" has expired'),
  ]);
  expect(events.map(severityOf)).toEqual(["info", "warn", "warn", "info"]);
  expect(node.metrics.value.certificateExpiryTime).toBe(Date.parse(new X509Certificate(authority.pem).validTo));
});

it.each([
  [31, null],
  [29, expect.stringContaining('"authority" expires')],
])("an authority with %i days left is judged apart from a short-lived certificate", (days, warning) => {
  const own = { subject: "own", startTime: 0, expiryTime: DAY };
  const ca = { subject: "authority", startTime: -365 * DAY, expiryTime: days * DAY };
  expect(expiryOf([ca, own], "a", 0)).toEqual({ expiryTime: DAY, warning });
});

long(it)("a node in a thread of its own has the date too", async () => {
  const dataDir = temporaryDirectory();
  const options = { id: "a", peers: { a: "127.0.0.1:0" }, dataDir, tls: lasting(50 * MINUTE) };
  const node = await openRaftNode({ ...options, stateMachine: new ListMachine() });
  const { certificateExpiryTime } = await waitFor(node, ({ leaderId }) => leaderId === "a");
  await node.stop();
  rmSync(dataDir, { recursive: true });
  expect(certificateExpiryTime).toBe(START + 50 * MINUTE);
});
