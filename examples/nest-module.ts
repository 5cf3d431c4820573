/**
 * A NestJS module that provides a replicated store, runs a nightly job, serves health and metrics under /raft, and stops
 * with the application. A service lists three peers; this program has one. Node.js can't run decorators, so esbuild
 * compiles them here; in your project, `nest start` does.
 *
 *   npm install @nestjs/common @nestjs/core @nestjs/platform-express reflect-metadata esbuild
 *   npx esbuild examples/nest-module.ts --tsconfig-raw='{"compilerOptions":{"experimentalDecorators":true}}' | node
 *   curl -X POST http://127.0.0.1:8501/visits
 *   curl http://127.0.0.1:8501/raft/metrics
 *
 * With RXRAFT_TOKEN set, you can sign in to the dashboard at http://127.0.0.1:8501/raft. Other processes can then
 * share the store and its locks with `connect("http://127.0.0.1:8501/store", { token })`.
 *
 * Prints:
 *   counting visits at http://…
 */
import "reflect-metadata";
import {
  Controller,
  Get,
  Inject,
  Logger,
  type MiddlewareConsumer,
  Module,
  type NestModule,
  type OnApplicationBootstrap,
  type OnApplicationShutdown,
  Post,
} from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { type Job, onSchedule, openReplicated, ReplicatedStore } from "rxraft";
import { bearerTokens, opsHandler, storeHandler } from "rxraft/ops";

type VisitStore = ReplicatedStore<number, "visit" | "reset">;

function openStore(): Promise<VisitStore> {
  const peers = "a=127.0.0.1:7501/8501/raft";
  return openReplicated({
    node: { id: "a", peers, clusterId: "visits", dataDir: "./data/visits" },
    reducer: (visits: number, action: "visit" | "reset") => (action === "visit" ? visits + 1 : 0),
    initial: 0,
  });
}

@Controller("visits")
class VisitsController {
  constructor(@Inject(ReplicatedStore) private readonly store: VisitStore) {}

  @Get()
  count(): Promise<number> {
    return this.store.read();
  }

  @Post()
  async add(): Promise<number> {
    await this.store.dispatch("visit");
    return this.store.state.value;
  }
}

@Module({
  providers: [{ provide: ReplicatedStore, useFactory: openStore }],
  controllers: [VisitsController],
  exports: [ReplicatedStore],
})
class VisitsModule implements NestModule, OnApplicationBootstrap, OnApplicationShutdown {
  private readonly logger = new Logger("Visits");
  private nightlyReset?: Job;

  constructor(@Inject(ReplicatedStore) private readonly store: VisitStore) {}

  configure(consumer: MiddlewareConsumer): void {
    const authorize = bearerTokens({ admin: process.env.RXRAFT_TOKEN });
    consumer.apply(opsHandler(this.store, { authorize })).forRoutes("raft");
    consumer.apply(storeHandler(this.store, { authorize })).forRoutes("store");
  }

  onApplicationBootstrap(): void {
    this.nightlyReset = onSchedule(this.store, "0 3 * * *", ({ signal }) => this.store.dispatch("reset", { signal }), {
      name: "reset",
      onError: (error) => this.logger.error(error),
    });
  }

  /** Nest calls this hook after the HTTP server has closed, so no request needs the store any more. */
  async onApplicationShutdown(): Promise<void> {
    await this.nightlyReset?.stop();
    await this.store.stop();
  }
}

const app = await NestFactory.create(VisitsModule, { logger: ["error", "warn"] });
process.on("SIGTERM", () => void app.close());
const { hostname, port } = new URL("http://127.0.0.1:8501");
await app.listen(port, hostname);
console.log(`counting visits at ${await app.getUrl()}`);
