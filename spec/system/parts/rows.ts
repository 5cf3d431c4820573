import { CODEC_ROWS, STORAGE_ROWS, TRANSPORT_ROWS } from "./adapter-rows.js";
import { DISK_MACHINE_ROWS, MACHINE_ROWS } from "./machine-rows.js";

export const ROWS = [...MACHINE_ROWS, ...DISK_MACHINE_ROWS, ...CODEC_ROWS, ...STORAGE_ROWS, ...TRANSPORT_ROWS];
