import { Injectable, Module } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import * as rxraft from "rxraft";
import { MemoryNetwork } from "rxraft/transport/memory";

// Nest finds a provider by its class, so both entry points must give the same class.
@Injectable()
class Service {
  constructor(readonly network: MemoryNetwork) {}
}

@Module({
  providers: [
    Service,
    rxraft.MemoryNetwork,
    { provide: "result", useFactory: () => require("./service.cjs").checkService(rxraft) },
  ],
})
class AppModule {}

NestFactory.createApplicationContext(AppModule, { logger: ["error"] }).then((app) => {
  console.log(app.get("result"));
  return app.close();
});
