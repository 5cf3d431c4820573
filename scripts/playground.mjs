// `npm run playground` builds the playground, and serves it or writes it to a folder.
import { InvalidArgumentError, Option, program } from "commander";
import { mkdirSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { dirname, resolve } from "node:path";
import { bundlePage } from "./page.mjs";

const { port, out } = program
  .name("npm run playground --")
  .description("Serves a page that runs a Raft cluster inside the browser.")
  .option("--port <number>", "the port on 127.0.0.1; 0 takes a free port", parsePort, 4173)
  .addOption(new Option("--out <folder>", "only write index.html into this folder").conflicts("port"))
  .parse()
  .opts();

const html = await bundlePage("rxraft playground", ["playground/main.tsx"]);
if (out === undefined) serve();
else write(resolve(process.env.INIT_CWD ?? ".", out, "index.html"));

function parsePort(text) {
  if (!/^\d+$/.test(text) || Number(text) > 65535) throw new InvalidArgumentError("Give a number from 0 to 65535.");
  return Number(text);
}

function serve() {
  const server = createServer((_request, response) => {
    response.writeHead(200, { "content-type": "text/html; charset=utf-8" }).end(html);
  });
  server.on("error", ({ code }) =>
    program.error(`can't listen on port ${port} (${code}); try: npm run playground -- --port 0`),
  );
  server.listen(port, "127.0.0.1", () =>
    console.log(`Playground: http://127.0.0.1:${server.address().port}/ (Ctrl+C stops the server)`),
  );
}

function write(file) {
  try {
    mkdirSync(dirname(file), { recursive: true });
    writeFileSync(file, html);
  } catch ({ code }) {
    program.error(`can't write ${file} (${code}); choose another folder with --out`);
  }
  console.log(`Wrote ${file}. Open it in a browser, or put it on any web server.`);
}
