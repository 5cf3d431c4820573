import * as rxraft from "rxraft";
import { checkService } from "./service.cjs";

checkService(rxraft).then(console.log);
