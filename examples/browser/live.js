// Shows the last message of each topic, through WebSocket over TLS.  SPDX-License-Identifier: Apache-2.0
"use strict";

const LOGIN_REFUSED = [0x86, 0x87]; // Bad User Name or Password, Not authorized

const form = document.querySelector("form");
const statusLine = document.querySelector("[role=status]");
const table = document.querySelector("tbody");
const rows = new Map(); // by topic
let current;

function showStatus(text, isLive = false) {
  statusLine.textContent = text;
  table.classList.toggle("stale", !isLive);
}

function showMessage(topic, payload) {
  // An empty message clears a retained one.
  if (payload.length === 0) {
    rows.get(topic)?.remove();
    rows.delete(topic);
    return;
  }

  if (!rows.has(topic)) {
    rows.set(topic, table.insertRow());
  }
  const row = rows.get(topic);
  row.replaceChildren();
  for (const text of [topic, payload.toString().slice(0, 1000), new Date().toLocaleTimeString()]) {
    row.insertCell().textContent = text; // never innerHTML: any client can publish markup
  }
}

function server(node) {
  const { hostname, port } = new URL(`mqtts://${node.trim()}`);
  return { host: hostname, port: Number(port || 8443) };
}

function connect({ hosts, user, password, filter }) {
  // As a member of a group or queue, the page would take the messages away from the workers.
  if (/^\$(share|oshare|queue)\//.test(filter)) {
    throw new Error("Enter an ordinary topic filter, such as orders/#.");
  }

  // While a clean session lasts, its picture is current. Each new connection gets the retained messages again.
  const client = mqtt.connect({
    protocol: "wss",
    path: "/mqtt",
    protocolVersion: 5,
    servers: hosts.split(",").map(server),
    clientId: `${user}:live-${Math.random().toString(36).slice(2)}`,
    username: user,
    password,
    clean: true,
    keepalive: 10,
    connectTimeout: 5000,
    reconnectOnConnackError: true,
    resubscribe: false,
  });

  function giveUp(why) {
    client.removeAllListeners("close").end(true);
    showStatus(why);
  }

  client.on("message", showMessage);
  client.on("close", () => showStatus("No connection; trying the next node. Does the browser trust its certificate?"));
  client.on("error", (error) => {
    if (LOGIN_REFUSED.includes(error.code)) {
      giveUp(error.message);
    }
  });

  client.on("connect", () => {
    // A retained message may have been cleared meanwhile.
    rows.clear();
    table.replaceChildren();

    client.subscribe(filter, { qos: 0 }, (error) => {
      if (!error) {
        showStatus(`Connected to ${client.options.host}:${client.options.port}.`, true);
      } else if (error.message !== "Connection closed") {
        giveUp(error.message);
      }
    });
  });
  return client;
}

form.addEventListener("submit", (event) => {
  event.preventDefault();
  current?.removeAllListeners("close").removeAllListeners("message").end(true);

  showStatus("Connecting…");
  try {
    current = connect(Object.fromEntries(new FormData(form)));
  } catch (error) {
    showStatus(error.message);
  }
});
