// Eclipse Paho Java for MQTT 5. It shares no type with the library for MQTT 3.  SPDX-License-Identifier: Apache-2.0
import org.eclipse.paho.mqttv5.client.IMqttToken;
import org.eclipse.paho.mqttv5.client.MqttAsyncClient;
import org.eclipse.paho.mqttv5.client.MqttCallback;
import org.eclipse.paho.mqttv5.client.MqttConnectionOptions;
import org.eclipse.paho.mqttv5.client.MqttDisconnectResponse;
import org.eclipse.paho.mqttv5.client.persist.MemoryPersistence;
import org.eclipse.paho.mqttv5.common.MqttException;
import org.eclipse.paho.mqttv5.common.MqttMessage;
import org.eclipse.paho.mqttv5.common.packet.MqttProperties;

record Paho5(Program program, MqttAsyncClient client) implements MqttCallback {
    static MqttConnectionOptions options(Program program) {
        var options = new MqttConnectionOptions();
        options.setServerURIs(program.urls());
        options.setSessionExpiryInterval(program.sessionExpirySec());
        options.setCleanStart(program.isClean());
        options.setKeepAliveInterval(Program.KEEP_ALIVE_SEC);
        options.setAutomaticReconnect(true);
        options.setMaxReconnectDelay(Program.RECONNECT_DELAY_MSEC_MAX);
        return options;
    }

    public static void main(String[] args) throws Exception {
        var program = Program.parse(args);
        var client = new MqttAsyncClient(program.urls()[0], program.clientId(), new MemoryPersistence());
        client.setCallback(new Paho5(program, client));
        client.connect(options(program)).waitForCompletion();

        if (program.isPublisher()) {
            program.publishForever(payload -> client.publish(program.topic(), payload, program.qos(), false).waitForCompletion());
        }
        Program.awaitEndOfInput();
    }

    @Override
    public void connectComplete(boolean isReconnect, String url) {
        System.err.println("connected to " + url);
        if (program.isPublisher()) {
            return;
        }

        try {
            client.subscribe(program.topic(), program.qos());
        } catch (MqttException error) {
            System.err.println("subscribe: " + error);
        }
    }

    @Override
    public void messageArrived(String topic, MqttMessage message) {
        Program.print(message.getPayload());
    }

    @Override
    public void disconnected(MqttDisconnectResponse cause) {
        System.err.println("disconnected: " + cause);
    }

    @Override
    public void deliveryComplete(IMqttToken token) {}

    @Override
    public void mqttErrorOccurred(MqttException error) {
        System.err.println(error);
    }

    @Override
    public void authPacketArrived(int reasonCode, MqttProperties properties) {}
}
