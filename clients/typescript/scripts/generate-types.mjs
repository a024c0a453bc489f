// Prints the types of the REST API's bodies. `bash .ci/clients generate` writes them to src/schema.ts.

import { readFileSync } from "node:fs";

import openapiTS, { astToString } from "openapi-typescript";

const { openapi, info, components } = JSON.parse(
  readFileSync(new URL("../../../api/openapi.json", import.meta.url), "utf8"),
);
const document = { openapi, info, components: { schemas: components.schemas } };
const types = await openapiTS(document, { emptyObjectsUnknown: true, defaultNonNullable: false });

console.log(`/** The bodies of the REST API. Generated from api/openapi.json: do not edit. */

export type Schemas = components["schemas"];

${astToString(types)}`);
