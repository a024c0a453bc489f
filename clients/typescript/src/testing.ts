/** Tests handlers alone, or with the real hub. */

export { deliver } from "./testing/deliver.js";
export { HubServer } from "./testing/server.js";
