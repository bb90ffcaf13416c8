// MQTT.js.  SPDX-License-Identifier: Apache-2.0
const { setTimeout: sleep } = require("node:timers/promises");
const mqtt = require("mqtt");

const PUBLISH_INTERVAL_MSEC = 500;
const [role, version, qosText, clientId, topic, urls] = process.argv.slice(2);
const qos = Number(qosText);

function connect() {
  const servers = urls.split(",").map((text) => new URL(text)).map((url) => ({ host: url.hostname, port: Number(url.port) }));
  const options = { protocol: "mqtt", servers, clientId, clean: role === "clean", keepalive: 10 };
  if (version === "5") {
    options.protocolVersion = 5;
    if (!options.clean) {
      options.properties = { sessionExpiryInterval: 3600 };
    }
  }
  return mqtt.connect(options);
}

async function publishForever(client) {
  for (let number = 0; ; number++) {
    const payload = `${clientId} ${number}`;
    try {
      await client.publishAsync(topic, payload, { qos });
      console.log(payload);
    } catch (error) {
      console.error(`publish ${number}: ${error}`);
    }
    await sleep(PUBLISH_INTERVAL_MSEC);
  }
}

const client = connect();
client.on("error", (error) => console.error(String(error)));
client.on("close", () => console.error("disconnected"));

if (role === "publisher") {
  client.once("connect", () => publishForever(client));
} else {
  client.on("connect", () => client.subscribe(topic, { qos }));
  client.on("message", (_, payload) => console.log(payload.toString()));
}
