// HiveMQ MQTT Client. It subscribes again by itself if the session is gone.  SPDX-License-Identifier: Apache-2.0
import com.hivemq.client.mqtt.MqttClient;
import com.hivemq.client.mqtt.MqttGlobalPublishFilter;
import com.hivemq.client.mqtt.datatypes.MqttQos;
import com.hivemq.client.mqtt.mqtt3.Mqtt3AsyncClient;
import com.hivemq.client.mqtt.mqtt3.message.publish.Mqtt3Publish;
import com.hivemq.client.mqtt.mqtt5.Mqtt5AsyncClient;
import com.hivemq.client.mqtt.mqtt5.message.publish.Mqtt5Publish;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;

final class HiveMq {
    public static void main(String[] args) throws Exception {
        var program = Program.parse(args);
        var builder = MqttClient.builder()
                .identifier(program.clientId())
                .serverHost(program.firstUrl().getHost())
                .serverPort(program.firstUrl().getPort())
                .automaticReconnect().maxDelay(Program.RECONNECT_DELAY_MSEC_MAX, TimeUnit.MILLISECONDS).applyAutomaticReconnect()
                .addDisconnectedListener(context -> System.err.println("disconnected: " + context.getCause()));

        if (program.version() == 5) {
            run(program, builder.useMqttVersion5().buildAsync());
        } else {
            run(program, builder.useMqttVersion3().buildAsync());
        }

        // The threads of the library live as long as the session.
        System.exit(0);
    }

    private static void run(Program program, Mqtt3AsyncClient client) throws Exception {
        var qos = MqttQos.fromCode(program.qos());
        Consumer<Mqtt3Publish> handler = message -> Program.print(message.getPayloadAsBytes());
        if (program.role().equals("worker")) {
            client.publishes(MqttGlobalPublishFilter.ALL, handler);
        }
        client.connectWith().keepAlive(Program.KEEP_ALIVE_SEC).cleanSession(program.isClean()).send().join();

        var subscribe = client.subscribeWith().topicFilter(program.topic()).qos(qos);
        switch (program.role()) {
            case "publisher" -> program.publishForever(
                    payload -> client.publishWith().topic(program.topic()).qos(qos).payload(payload).send().join());
            case "worker" -> subscribe.send().join();
            default -> subscribe.callback(handler).send().join();
        }

        Program.awaitEndOfInput();
        client.disconnect().join();
    }

    private static void run(Program program, Mqtt5AsyncClient client) throws Exception {
        var qos = MqttQos.fromCode(program.qos());
        Consumer<Mqtt5Publish> handler = message -> Program.print(message.getPayloadAsBytes());
        if (program.role().equals("worker")) {
            client.publishes(MqttGlobalPublishFilter.ALL, handler);
        }
        client.connectWith().keepAlive(Program.KEEP_ALIVE_SEC).cleanStart(program.isClean())
                .sessionExpiryInterval(program.sessionExpirySec()).send().join();

        var subscribe = client.subscribeWith().topicFilter(program.topic()).qos(qos);
        switch (program.role()) {
            case "publisher" -> program.publishForever(
                    payload -> client.publishWith().topic(program.topic()).qos(qos).payload(payload).send().join());
            case "worker" -> subscribe.send().join();
            default -> subscribe.callback(handler).send().join();
        }

        Program.awaitEndOfInput();
        client.disconnect().join();
    }
}
