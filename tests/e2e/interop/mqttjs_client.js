// One subscriber and one publisher on MQTT.js.  SPDX-License-Identifier: Apache-2.0
//
// mqttjs_client.js VERSION QOS TOPIC COUNT CAFILE URI...: as ../programs/paho_client.c.
const fs = require('fs')
const mqtt = require('mqtt')
const WINDOW = 10 // unacknowledged publishes
const PAUSE_MS = 10
const [version, qos, topic, count, ca, ...uris] = process.argv.slice(2)

function connect(role, list)
{
  const servers = list.map(u => {
    const url = new URL(u)
    return {
        protocol: url.protocol.slice(0, -1), host: url.hostname, port: Number(url.port) }
  })
    const client = mqtt.connect({
        servers,
        path : new URL(list[0]).pathname,
        protocolVersion : Number(version),
        clientId : `mqttjs-${role}-${process.pid}`,
        clean : false,
        properties : version === '5' ? {sessionExpiryInterval : 600} : undefined,
        ca : ca === '-' ? undefined : fs.readFileSync(ca),
        reconnectPeriod : 200,
        connectTimeout : 5000,
        keepalive : 10
    })
    client.on('error', e => console.error(String(e)))
    return client
}

const sub = connect('sub', [...uris ].reverse())
const pub = connect('pub', uris)
let next = 0
let acked = 0

function publish()
{
    if (next === Number(count) || next - acked >= WINDOW) {
        return
    }
    const k = next++
    pub.publish(topic, `m${k}`, {qos : Number(qos[k % qos.length])}, e => {
        if (e) {
            console.error(String(e))
            process.exit(1)
        }
        acked++
        console.log(`a${k}`)
    })
}

sub.on('message', (_, m) => console.log(m.toString()))
sub.once('connect', () => sub.subscribe(topic, {qos : 2}, (e, granted) => {
    if (e || granted[0].qos > 2) {
        console.error(`subscribe: ${e}`)
        process.exit(1)
    }
    console.log('Subscribed')
    setInterval(publish, PAUSE_MS)
}))
