// An OpenID Connect provider for provider.py. Takes the path of its settings, and prints its port once it listens.

import { createPrivateKey } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { text } from "node:stream/consumers";

// The package is installed elsewhere, and only `require` looks into NODE_PATH.
const { default: Provider } = await import(createRequire(import.meta.url).resolve("oidc-provider"));
const settings = JSON.parse(readFileSync(process.argv[2], "utf8"));

const LOGIN_PAGE = `<!doctype html><title>Company</title><h1>Company</h1>
<form method="post"><label>Login <input name="login"></label><button>Log in</button></form>`;

const server = createServer().listen(settings.port, "127.0.0.1");
await once(server, "listening");
const { port } = server.address();

const provider = new Provider(`http://localhost:${port}`, {
  clients: settings.clients,
  jwks: { keys: settings.keys.map((pem) => createPrivateKey(pem).export({ format: "jwk" })) },
  cookies: { keys: ["a key for the cookies of the tests"] },
  pkce: { required: () => true },
  // By default, these are only at the UserInfo endpoint.
  claims: { email: ["email", "email_verified"], profile: ["groups"] },
  conformIdTokenClaims: !settings.verified,
  findAccount: (_context, sub) => ({
    accountId: sub,
    claims: (use) => ({
      sub,
      email: `${sub}@example.com`,
      email_verified: use === "userinfo" ? settings.verified?.includes(sub) : undefined,
      groups: settings.accounts[sub],
    }),
  }),
  features: {
    // The built-in pages for logins and errors load fonts from the internet.
    devInteractions: { enabled: false },
    clientCredentials: { enabled: true },
    resourceIndicators: {
      getResourceServerInfo: (_context, resource) => ({
        audience: resource.replace("urn:", ""),
        scope: "services:read",
        accessTokenFormat: "jwt",
      }),
    },
  },
  extraTokenClaims: (_context, token) => ({
    email: settings.verified ? `${token.clientId}@example.com` : undefined,
    groups: settings.accounts[token.clientId],
  }),
  renderError: (context, error) => {
    context.body = error;
  },
});

async function logIn(request, response) {
  const accountId = new URLSearchParams(await text(request)).get("login");
  if (!(accountId in settings.accounts)) {
    return { error: "access_denied", error_description: `${accountId} has no account` };
  }

  const { params } = await provider.interactionDetails(request, response);
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  return { login: { accountId }, consent: { grantId: await grant.save() } };
}

const serve = provider.callback();
server.on("request", async (request, response) => {
  if (!request.headers["user-agent"]) {
    // As the firewall in front of many providers does.
    response.writeHead(403).end();
  } else if (request.url === "/moved") {
    response.writeHead(301, { Location: "/jwks" }).end();
  } else if (request.url.startsWith("/elsewhere?")) {
    // A page of another site than the hub.
    response.setHeader("Content-Type", "text/html").end(new URLSearchParams(request.url.split("?")[1]).get("html"));
  } else if (!request.url.startsWith("/interaction/")) {
    await serve(request, response);
  } else if (request.method === "GET") {
    response.setHeader("Content-Type", "text/html").end(LOGIN_PAGE);
  } else {
    await provider.interactionFinished(request, response, await logIn(request, response));
  }
});

console.log(port);
