/** Uses the members of member.mjs, and must end by itself. Arguments: their URLs. */
import { filter, firstValueFrom } from "rxjs";
import { connect } from "rxraft/client";

const when = (values, isWanted) => firstValueFrom(values.pipe(filter(isWanted)));
const urls = process.argv.slice(2);
const reader = await connect(urls);
const writer = await connect(urls, { presence: { arrive: 1 } });

await Promise.all(Array.from({ length: 300 }, () => writer.dispatch({ add: 1 })));
await writer.dispatch({ later: { add: 5 } });
await when(reader.state, ({ sum, online }) => sum === 305 && online === 1);

const value = "ü€😀".repeat(50_000);
const followed = when(reader.follow("row", "large"), (row) => row === value);
await writer.dispatch({ key: "large", value });
await followed;

const lock = await reader.lock("job");
const next = writer.lock("job");
await lock.release();
await (await next).release();

await writer.stop();
console.log(JSON.stringify(await when(reader.state, ({ online }) => online === 0)));
await reader.stop();
